"""Resharding times between all placements of a tensor, by the Floyd-Warshall algorithm.

Along each mesh dimension, a placement splits an axis of the tensor (`S`), replicates the tensor
(`B`) or holds partial sums (`P`). One ring collective changes one mesh dimension. If that dimension
has n devices with v bytes each, a device sends (n-1) v in an all-gather, (n-1)/n v in an all-to-all
or reduce-scatter, and twice that in an all-reduce (OneFlow, arXiv 2110.15032, where these are
summed over the devices).
"""

import math
from collections import defaultdict
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Shape
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.view import View


class _Ring(NamedTuple):
    steps: int
    share: float
    """The fraction of its bytes that a device sends in each step."""


def distances(view: View, shape: Shape, width: float) -> tuple[dict[Layout, int], FloatArray]:
    """Return the index of each placement, and the matrix seconds[source, target].

    An entry is infinite if no collectives lead to the target.
    """
    placements = list(layouts.every_layout(layouts.placement_symbols(shape), view.sizes))
    local_bytes = [
        math.prod(shape) * width / layouts.shard_count(placement, view.sizes)
        for placement in placements
    ]

    seconds = np.full((len(placements), len(placements)), np.inf)
    for dimension, link in enumerate(view.mesh):
        rings = _rings(link.size, to_partial=view.policy.to_partial)
        for group in _neighbour_groups(placements, dimension):
            for source, old_kind in group:
                for target, new_kind in group:
                    ring = rings.get(old_kind + new_kind)
                    if ring is None:
                        continue
                    sent = ring.share * local_bytes[source]
                    seconds[source, target] = ring.steps * (link.latency + sent / link.bandwidth)

    np.fill_diagonal(seconds, 0.0)
    for via in range(len(placements)):
        through_via = seconds[:, via, None] + seconds[via]
        np.minimum(seconds, through_via, out=seconds)
    return {placement: index for index, placement in enumerate(placements)}, seconds


def _rings(devices: int, *, to_partial: bool) -> dict[str, _Ring]:
    """Return the possible collectives, by the old and the new kind of placement."""
    rings = {
        "SB": _Ring(devices - 1, 1.0),  # all-gather
        "SS": _Ring(devices - 1, 1 / devices),  # all-to-all
        "PS": _Ring(devices - 1, 1 / devices),  # reduce-scatter
        "PB": _Ring(2 * devices - 2, 1 / devices),  # all-reduce
        "BS": _Ring(0, 0.0),  # a local slice
    }
    if to_partial:
        rings["BP"] = _Ring(0, 0.0)
    return rings


def _neighbour_groups(placements: list[Layout], dimension: int) -> list[list[tuple[int, str]]]:
    """Group the placements that differ only in one mesh dimension, as (index, `S`, `B` or `P`).

    Only the last of several nested splits of an axis can be undone. This needs no test, because the
    entries of a placement number the splits of an axis consecutively: changing an earlier split
    would leave a gap in the numbers, so such a placement is alone in its group.
    """
    groups = defaultdict(list)
    for index, placement in enumerate(placements):
        symbol, _ = placement[dimension]
        other_dimensions = placement[:dimension] + placement[dimension + 1 :]
        groups[other_dimensions].append((index, symbol[0]))
    return list(groups.values())
