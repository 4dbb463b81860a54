"""Descent on the peak GPU load, by swapping replicas between a heavy GPU and a light one.

The descent is vectorised over n independent packing problems, one per row. A placement is
[n, G, c]. A GPU's time is its load divided by its speed, and the *peak* is the highest time.

For a pair of GPUs, the best swap shifts the load that comes closest to making their times equal.
A swap must respect the pins, which restrict an expert to some GPUs. If the serving engine has a
rule for choosing among replicas (`batch.rule`), a replica's share of its expert's tokens depends on
where the replicas are. The swap must then also leave every share unchanged.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import holdings
from planner.solvers.expert_placement.common.swap_ranges import (
    out_of_range,
    swap_ranges,
)
from planner.solvers.expert_placement.search.load.packing_batch import PackingBatch

PARTNER_SLOTS = 128
"""Number of slots, on the lightest GPUs, with which the busiest GPU may swap."""


def descend(batch: PackingBatch, placed: IntArray, rounds: int, steps: int) -> IntArray:
    """Return the placements [n, G, c] after a descent from `placed`, which raises no peak.

    In each of the `rounds`, every GPU of the heavier half may swap with one of the lighter half.
    In each of the `steps` after them, the busiest GPU takes its best swap with any light GPU.
    """
    if batch.gpus == 1:
        return placed
    state = _SwapState(batch, placed)
    active_rows = np.arange(len(placed))

    # The k-th heaviest GPU first meets the k-th lightest. Each round shifts this pairing by one.
    half = batch.gpus // 2
    for shift in range(min(rounds, half)):
        ranking = state.lightest_first(active_rows)
        heavy = ranking[:, ::-1][:, :half].ravel()
        light = np.roll(ranking[:, :half], -shift, axis=1).ravel()
        gain, swap = state.best_swaps(heavy, light)
        improves = gain > 0
        state.apply(heavy[improves], light[improves], swap[improves])

    # The pairs below are flattened from [active row, partner].
    partners = min(batch.gpus - 1, max(PARTNER_SLOTS // batch.slots, 2))
    for _ in range(steps):
        ranking = state.lightest_first(active_rows)
        heavy = ranking[:, -1].repeat(partners)
        light = ranking[:, :partners].ravel()
        gain, swap = state.best_swaps(heavy, light)

        # A row takes its best pair, and is finished if even that pair gains nothing.
        best = gain.reshape(-1, partners).argmax(axis=1) + partners * np.arange(len(active_rows))
        improves = gain[best] > 0
        active_rows = active_rows[improves]
        if not len(active_rows):
            break
        best = best[improves]
        state.apply(heavy[best], light[best], swap[best])

    return state.placed.reshape(placed.shape)


class _SwapState:
    """Mutable placements of E experts, with their loads. GPU g of row i has the index i G + g.

    Attributes
    ----------
    placed, slot_load
        [n G, c] expert and load of each slot.
    load, speed
        [n G] total load and speed of each GPU.
    has_expert
        [n G, E]: whether a GPU holds an expert.
    is_barred
        [n G, E]: whether a pin keeps an expert off a GPU; `None` without pins.
    ranges
        [n G, c, 2] lowest and highest GPU that a replica can move to without changing any share;
        `None` if shares are always equal.
    """

    def __init__(self, batch: PackingBatch, placed: IntArray) -> None:
        self.batch = batch
        self.placed = placed.reshape(-1, batch.slots).copy()
        self.slot_load = batch.slot_loads(placed).reshape(self.placed.shape)
        self.load = self.slot_load.sum(axis=1)
        self.speed = batch.speed.ravel()
        expert_count = batch.weights.shape[1]
        self.has_expert = holdings(self.placed, expert_count)

        self.is_barred = None
        if batch.allowed is not None:
            self.is_barred = ~batch.allowed.reshape(self.has_expert.shape)
        self.ranges = None
        if batch.rule is not None:
            self.ranges = swap_ranges(batch.rule, placed, batch.ids).reshape(-1, batch.slots, 2)

    def lightest_first(self, rows: IntArray) -> IntArray:
        """Return [rows, G]: the GPUs of some rows in ascending order of time."""
        times = (self.load / self.speed).reshape(-1, self.batch.gpus)[rows]
        return np.asarray(times.argsort(axis=1) + self.batch.gpus * rows[:, None])

    def best_swaps(self, heavy: IntArray, light: IntArray) -> tuple[FloatArray, IntArray]:
        """Return the gain and the code of the best swap for each of m pairs of GPUs.

        The gain is the fall in the higher time of the pair. Swapping slot i of the `heavy` GPU
        with slot j of the `light` one has the code i c + j.
        """
        # A replica that must not go to the other GPU gets an infinite load. The signs make the
        # shifted load, outgoing minus incoming, infinite for every swap that involves it.
        outgoing = self.slot_load[heavy]  # [m, c], as are `incoming` and the masks below.
        incoming = self.slot_load[light]
        if self.ranges is not None:
            # The ranges number the GPUs within their row, hence the remainder.
            outgoing[out_of_range(self.ranges[heavy], light % self.batch.gpus)] = np.inf
            incoming[out_of_range(self.ranges[light], heavy % self.batch.gpus)] = -np.inf
        # A replica may not join another of its expert if they must be on `distinct` GPUs. Nor may
        # it under a replica rule, where that can change the shares.
        if self.batch.distinct or self.ranges is not None:
            outgoing[self.has_expert[light[:, None], self.placed[heavy]]] = np.inf
            incoming[self.has_expert[heavy[:, None], self.placed[light]]] = -np.inf
        if self.is_barred is not None:
            outgoing[self.is_barred[light[:, None], self.placed[heavy]]] = np.inf
            incoming[self.is_barred[heavy[:, None], self.placed[light]]] = -np.inf

        # Shifting the `ideal` load would make both GPUs finish together. `deviation` is the load
        # that a swap shifts beyond it, as [pair, heavy slot, light slot].
        heavy_load, heavy_speed = self.load[heavy], self.speed[heavy]
        light_load, light_speed = self.load[light], self.speed[light]
        ideal = (heavy_load * light_speed - light_load * heavy_speed) / (heavy_speed + light_speed)
        deviation = (outgoing - ideal[:, None])[:, :, None] - incoming[:, None]
        swap = np.abs(deviation, out=deviation).reshape(len(heavy), -1).argmin(axis=1)

        pair = np.arange(len(heavy))
        heavy_slot, light_slot = np.divmod(swap, self.batch.slots)
        shift = outgoing[pair, heavy_slot] - incoming[pair, light_slot]
        new_time = np.maximum(
            (heavy_load - shift) / heavy_speed, (light_load + shift) / light_speed
        )
        # The margin keeps rounding errors from counting as gains.
        return heavy_load / heavy_speed * (1 - 1e-12) - new_time, swap

    def apply(self, heavy: IntArray, light: IntArray, swap: IntArray) -> None:
        """Carry out swaps that `best_swaps` returned, and that have no GPU in common."""
        heavy_slot, light_slot = np.divmod(swap, self.batch.slots)
        for source, slot, target in ((heavy, heavy_slot, light), (light, light_slot, heavy)):
            expert = self.placed[source, slot]
            self.has_expert[source, expert] = False
            self.has_expert[target, expert] = True

        on_heavy = (heavy, heavy_slot)
        on_light = (light, light_slot)
        for table in (self.placed, self.slot_load, self.ranges):
            if table is not None:
                table[on_heavy], table[on_light] = table[on_light], table[on_heavy]

        self.load[heavy] = self.slot_load[heavy].sum(axis=1)
        self.load[light] = self.slot_load[light].sum(axis=1)
