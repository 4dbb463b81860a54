"""Seconds between all placements of a tensor: shortest paths over ring collectives."""

import math
from collections import defaultdict

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Shape
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.view import View


def distances(view: View, shape: Shape, width: float) -> tuple[dict[Layout, int], FloatArray]:
    """Return the number of each placement and seconds[from, to], infinite where no path leads.

    Two placements that differ along one mesh dimension of size n are one collective apart. Of its
    v bytes a device sends (n-1) v in an all-gather, (n-1)/n v in an all-to-all or reduce-scatter,
    twice that in an all-reduce (OneFlow, arXiv 2110.15032, there summed over devices).
    """
    every = list(layouts.every_layout(layouts.placement_words(shape), view.sizes))
    held = [math.prod(shape) * width / layouts.ways(each, view.sizes) for each in every]
    seconds = np.full((len(every), len(every)), np.inf)
    for at, link in enumerate(view.mesh):
        n = link.size
        # Ring steps, and the share of v that each sends.
        rings = {"SB": (n - 1, 1.0), "SS": (n - 1, 1 / n), "PS": (n - 1, 1 / n)}
        rings |= {"PB": (2 * n - 2, 1 / n), "BS": (0, 0.0)}
        rings |= {"BP": (0, 0.0)} if view.policy.to_partial else {}
        # A cut that is not the last of its axis leaves a gap in the turns, and so stays alone.
        alike = defaultdict(list)
        for number, each in enumerate(every):
            alike[each[:at] + each[at + 1 :]].append((number, each[at][0][0]))
        for group in alike.values():
            for source, old in group:
                for target, new in group:
                    if old + new in rings:
                        steps, share = rings[old + new]
                        sent = share * held[source]
                        seconds[source, target] = steps * (link.latency + sent / link.bandwidth)
    np.fill_diagonal(seconds, 0.0)
    for via in range(len(every)):
        np.minimum(seconds, seconds[:, via, None] + seconds[via], out=seconds)
    return {each: number for number, each in enumerate(every)}, seconds
