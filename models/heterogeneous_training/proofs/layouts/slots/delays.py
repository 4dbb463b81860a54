"""Lower bounds on the delays that the order of the passes imposes on a 1F1B pipeline.

The pipeline has m micro-batches and v chunks per stage, and an iteration takes the time T. A
stage's load consists of work, of *handoffs* (the fixed overhead of each pass), and of transfers.

Costs are arrays [type of slot, cluster, variant, part, configuration]. Each result has an entry per
configuration, and holds on any GPUs.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import BestCaseCosts
from planner.models.heterogeneous_training.proofs.layouts.slots.cost_arrays import (
    LAYER_PARTS,
    PART_AXIS,
    TINY,
    max_over_slots,
    min_over_slots,
)

_HALF_FORWARD = 0.5
"""The share of a stage's handoffs and transfers that belongs to its forward passes."""


class CriticalPath(NamedTuple):
    """The numbers of round trips and of periods in the bound of `critical_path`."""

    round_trips: FloatArray
    periods: FloatArray

    def min_time(self, batches: IntArray, round_trip: FloatArray, load: FloatArray) -> FloatArray:
        """Return a lower bound on T in plain 1F1B, if some stage has at least this `load`."""
        return np.maximum(self.round_trips * round_trip + self.periods * load, batches * load)


class FirstChunks(NamedTuple):
    """The result of `first_chunk_bound`, which explains the fields."""

    share: FloatArray
    deficit: FloatArray
    empty_chunk: FloatArray


def min_pass_shares(costs: BestCaseCosts) -> tuple[FloatArray, FloatArray]:
    """Return the least forward share of a load, and the least backward share of a layer's work.

    The forward share holds for a load without the work of the embedding.
    """
    part_shares = costs.forward / np.maximum(costs.work, TINY)
    without_embedding = np.delete(part_shares, EMBEDDING, axis=PART_AXIS)

    # The share of a sum is at least the least share of its terms: work, handoffs and transfers.
    share_by_part = min_over_slots(costs, without_embedding)  # [part, configuration]
    share_of_work = share_by_part.min(axis=0)
    forward_share = np.minimum(share_of_work, _HALF_FORWARD)

    # `max_over_slots` reduces the parts too, and leaves only the axis of configurations.
    backward_share = 1 - max_over_slots(costs, part_shares[LAYER_PARTS])
    return forward_share, backward_share


def critical_path(
    batches: IntArray, in_flight: IntArray, forward_share: FloatArray
) -> CriticalPath:
    """Return a bound on plain 1F1B whose first stage holds at most w = `in_flight` micro-batches.

    Let m be `batches`, and q the *period*, which is the largest load of a stage. The *round trip* R
    is the time of one micro-batch forwards and backwards through all stages.

    If m > w, micro-batch w + 1 starts only when the first has made its round trip. The last one
    follows m - w - 1 periods later, and makes a round trip too: T >= 2 R + (m - w - 1) q.

    Otherwise all micro-batches may be in flight at once. The last one still waits for m - 1 forward
    passes of the slowest stage: T >= R + (m - 1) `forward_share` q.
    """
    has_steady_state = batches > in_flight
    periods = np.where(has_steady_state, batches - in_flight - 1, (batches - 1) * forward_share)
    return CriticalPath(round_trips=np.where(has_steady_state, 2.0, 1.0), periods=periods)


def first_chunk_bound(
    costs: BestCaseCosts, layer_counts: IntArray, chunks: IntArray
) -> FirstChunks:
    """Return a bound on the time of the first chunks of some stages, which delay later stages.

    Let the loads of these stages add up to P. The first chunk of a stage has at least 1 / v of its
    layers, so with equal layers the first chunks take at least P / v. Three corrections apply:

    1. Their layers may be of a lighter kind, but they take at least `share` P / v. The share is the
       work of the lightest kind relative to the heaviest.
    2. They also take at least P / v - `deficit`. The deficit is the time that the whole model saves
       by not having only the heaviest kind.
    3. The model's first chunk may hold only the embedding. Both limits are therefore lowered by the
       work of one layer, `empty_chunk`.

    For example, a model with two layers of 3 ms and six of 4 ms has a share of 3/4, a deficit of
    2 ms and an empty chunk of 4 ms.

    `layer_counts` is the number of layers of each kind, along the part axis, and `chunks` is v.
    """
    layer_work = costs.work[LAYER_PARTS]
    heaviest_work = layer_work.max(axis=PART_AXIS, keepdims=True)

    share_by_kind = min_over_slots(costs, layer_work / heaviest_work)  # [kind, configuration]
    share = share_by_kind.min(axis=0)
    deficit = (layer_counts * (heaviest_work - layer_work)).sum(axis=PART_AXIS, keepdims=True)

    # With v = 1, the first chunk is the whole stage.
    return FirstChunks(
        share=np.where(chunks == 1, 1.0, share),
        deficit=max_over_slots(costs, deficit),
        empty_chunk=np.where(chunks > 1, max_over_slots(costs, heaviest_work), 0),
    )
