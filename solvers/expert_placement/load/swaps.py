"""Local search for the least peak load, on n independent rows (layers, or their nodes) at once."""

from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import by_expert, slot_loads
from planner.models.expert_placement.replica_rules import Nearest, ReplicaRule
from planner.models.expert_placement.view import BoolArray, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.load.greedy import longest_first, pick, replicate
from planner.solvers.expert_placement.load.replica_layout import (
    out_of_range,
    packed_by_node,
    swap_ranges,
)
from planner.solvers.expert_placement.pins import swapped_within

PARTNERS = 128
"""Slots of the lightest GPUs that the busiest one looks for a swap in."""


@dataclass(frozen=True, eq=False)
class Rows:
    """Packing problems of one size; their placements are [n, G, c]."""

    weights: FloatArray
    """[n, E]."""
    speed: FloatArray
    """[n, G]."""
    slots: int
    distinct: bool
    rule: ReplicaRule | None = None
    """Without one, replicas take equal shares."""
    ids: IntArray | None = None
    """[n, E] the model's number of each expert, for the rule."""
    allowed: BoolArray | None = None
    """[n, G, E] pins, which must leave each row a placement."""

    def __getitem__(self, rows: IntArray) -> "Rows":
        ids = None if self.ids is None else self.ids[rows]
        allowed = None if self.allowed is None else self.allowed[rows]
        return replace(
            self, weights=self.weights[rows], speed=self.speed[rows], ids=ids, allowed=allowed
        )

    @property
    def gpus(self) -> int:
        """G."""
        return int(self.speed.shape[1])

    @property
    def most(self) -> int:
        """Copies that an expert may have."""
        return self.gpus if self.distinct else self.gpus * self.slots + 1

    def slot_loads(self, placed: IntArray) -> FloatArray:
        """Return the load [n, G, c] of each slot."""
        if self.rule is None:
            return slot_loads(self.weights, placed)
        whole = self.weights[np.arange(len(placed))[:, None, None], placed]
        return whole * self.rule.shares(placed, self.ids)

    def peaks(self, placed: IntArray) -> FloatArray:
        """Return [n] peak loads."""
        return np.asarray((self.slot_loads(placed).sum(axis=2) / self.speed).max(axis=1))

    def greedy(self) -> IntArray:
        """Return the placements of greedy replication and packing."""
        return self.packed(replicate(self.weights, self.gpus * self.slots, self.most)[0])

    def packed(self, owner: IntArray) -> IntArray:
        """Return placements of the copies `owner` [n, G c], longest first."""
        if isinstance(self.rule, Nearest):
            return self.separated(packed_by_node(self.rule, self.weights, owner, self.speed))
        loads = slot_loads(self.weights, owner[:, None])[:, 0]
        speed = self.speed if np.ptp(self.speed) else None
        return self.separated(pick(owner, longest_first(loads, self.gpus, speed)))

    def separated(self, placed: IntArray) -> IntArray:
        """Swap copies that are repeated on a GPU or off their pin for the most similar others."""
        rows = np.arange(len(placed))
        while self.distinct:
            placed[rows] = part = np.sort(placed[rows], axis=2)
            repeats = np.diff(part, axis=2, prepend=-1).reshape(len(rows), -1) == 0
            has_any = repeats.any(axis=1)
            if not has_any.any():
                break
            rows, part, at = rows[has_any], part[has_any], np.arange(has_any.sum())
            gpu, slot = np.divmod(repeats[has_any].argmax(axis=1), self.slots)
            expert, each = part[at, gpu, slot], slot_loads(self.weights[rows], part)
            change = np.abs(each - each[at, gpu, slot, None, None])
            change[(part == expert[:, None, None]).any(axis=2)] = np.inf
            change[holdings(part[at, gpu], self.weights.shape[1])[at[:, None, None], part]] = np.inf
            other, there = np.divmod(change.reshape(len(at), -1).argmin(axis=1), self.slots)
            placed[rows, gpu, slot], placed[rows, other, there] = part[at, other, there], expert
            for row in rows[np.isinf(change[at, other, there])]:
                # Dealt out in turn, G copies or fewer never meet.
                placed[row] = np.sort(placed[row], axis=None).reshape(self.slots, -1).T
        if self.allowed is None:
            return placed
        return swapped_within(self.allowed, placed, self.weights, distinct=self.distinct)


class _Swaps:
    """Placements that are changed in place, with their loads. GPUs are counted through all rows."""

    def __init__(self, rows: Rows, placed: IntArray) -> None:
        self.rows, self.speed = rows, rows.speed.ravel()
        self.placed = placed.reshape(-1, rows.slots).copy()
        self.each = rows.slot_loads(placed).reshape(self.placed.shape)
        self.load = self.each.sum(axis=1)
        self.held = holdings(self.placed, rows.weights.shape[1])
        self.barred = None if rows.allowed is None else ~rows.allowed.reshape(self.held.shape)
        self.ranges = None
        if rows.rule is not None:
            self.ranges = swap_ranges(rows.rule, placed, rows.ids).reshape(-1, rows.slots, 2)

    def ranked(self, rows: IntArray) -> IntArray:
        """Return the GPUs of some rows, the lightest first."""
        times = (self.load / self.speed).reshape(-1, self.rows.gpus)[rows]
        return np.asarray(times.argsort(axis=1) + self.rows.gpus * rows[:, None])

    def offers(self, high: IntArray, low: IntArray) -> tuple[FloatArray, IntArray]:
        """Return, for pairs of GPUs, by how much a swap lowers their peak, and the swap."""
        given, taken, load, speed = self.each[high], self.each[low], self.load, self.speed
        if self.ranges is not None:
            given[out_of_range(self.ranges[high], low % self.rows.gpus)] = np.inf
            taken[out_of_range(self.ranges[low], high % self.rows.gpus)] = -np.inf
        if self.rows.distinct or self.ranges is not None:
            given[self.held[low[:, None], self.placed[high]]] = np.inf
            taken[self.held[high[:, None], self.placed[low]]] = -np.inf
        if self.barred is not None:
            given[self.barred[low[:, None], self.placed[high]]] = np.inf
            taken[self.barred[high[:, None], self.placed[low]]] = -np.inf
        ideal = (load[high] * speed[low] - load[low] * speed[high]) / (speed[high] + speed[low])
        miss = (given - ideal[:, None])[:, :, None] - taken[:, None]
        swap = np.abs(miss, out=miss).reshape(len(high), -1).argmin(axis=1)
        at, (out, back) = np.arange(len(high)), np.divmod(swap, self.rows.slots)
        shift = given[at, out] - taken[at, back]
        after = np.maximum((load[high] - shift) / speed[high], (load[low] + shift) / speed[low])
        return load[high] / speed[high] * (1 - 1e-12) - after, swap

    def make(self, high: IntArray, low: IntArray, swap: IntArray) -> None:
        out, back = np.divmod(swap, self.rows.slots)
        for gpu, slot, other in ((high, out, low), (low, back, high)):
            expert = self.placed[gpu, slot]
            self.held[gpu, expert], self.held[other, expert] = False, True
        for table in (self.placed, self.each, self.ranges):
            if table is not None:
                table[high, out], table[low, back] = table[low, back], table[high, out]
        for gpu in (high, low):
            self.load[gpu] = self.each[gpu].sum(axis=1)


def descend(rows: Rows, placed: IntArray, rounds: int, steps: int) -> IntArray:
    """Return placements with no higher peaks.

    In each of the `rounds` all heavy GPUs swap with a light one each; in each of the `steps` after
    them the busiest GPU takes the best swap with any light one.
    """
    if rows.gpus == 1:
        return placed
    state, active, half = _Swaps(rows, placed), np.arange(len(placed)), rows.gpus // 2
    for turn in range(min(rounds, half)):
        order = state.ranked(active)
        high, low = order[:, : -half - 1 : -1].ravel(), np.roll(order[:, :half], -turn, 1).ravel()
        gain, swap = state.offers(high, low)
        state.make(high[gain > 0], low[gain > 0], swap[gain > 0])
    partners = min(rows.gpus - 1, max(PARTNERS // rows.slots, 2))
    for _ in range(steps):
        order = state.ranked(active)
        high, low = order[:, -1].repeat(partners), order[:, :partners].ravel()
        gain, swap = state.offers(high, low)
        best = gain.reshape(-1, partners).argmax(axis=1) + partners * np.arange(len(active))
        active, best = active[gain[best] > 0], best[gain[best] > 0]
        if not len(active):
            break
        state.make(high[best], low[best], swap[best])
    return state.placed.reshape(placed.shape)


def search(rows: Rows, placed: IntArray, enough: FloatArray, turns: int, run: Run) -> IntArray:
    """Return placements after an iterated local search; a row rests once its peak is `enough`.

    A turn gives a redundant slot to another expert or swaps two copies at random, and descends.
    """
    rng, best = run.rng("swaps"), descend(rows, placed, 4, 4 * rows.gpus)
    width = placed[0].size
    least, walker, score = rows.peaks(best), best.copy(), _score(rows, best)
    stuck = np.zeros(len(best), dtype=np.int64)
    period = 2 if rows.rule is None else 4  # Of packing anew, which discards a tuned layout.
    for turn in range(min(turns, width**3 // 8)):
        active = np.flatnonzero(least > enough)
        if not len(active) or run.stopping():
            break
        tries = int(np.clip(40_000 // (len(active) * width * rows.slots), 1, 32))
        many = rows[active.repeat(tries)]
        trial = _shaken(many, walker[active.repeat(tries)], rng, anew=turn % period == 1)
        trial = descend(many, trial, 2, 12)
        scores = _score(many, trial)
        chosen = scores.reshape(-1, tries).argmin(axis=1) + tries * np.arange(len(active))
        stuck[active] = np.where(
            scores[chosen] < score[active] * (1 - 1e-9), 0, stuck[active] + tries
        )
        # After as many vain trials as there are neighbours, about, the walk goes on from any.
        leaves = stuck[active] > width**2 // 4
        chosen[leaves], stuck[active[leaves]] = tries * np.flatnonzero(leaves), 0
        is_taken = leaves | (scores[chosen] <= score[active])
        walker[active[is_taken]] = trial[chosen[is_taken]]
        score[active[is_taken]] = scores[chosen[is_taken]]
        found = many.peaks(trial)
        chosen = found.reshape(-1, tries).argmin(axis=1) + tries * np.arange(len(active))
        is_less = found[chosen] < least[active]
        best[active[is_less]], least[active[is_less]] = (
            trial[chosen[is_less]],
            found[chosen[is_less]],
        )
    return best


def _soft_peak(times: FloatArray) -> FloatArray:
    """Return the 32-norm of each row: unlike the peak it falls when a runner-up is relieved."""
    peak = times.max(axis=1)
    ratio = times / np.maximum(peak, 1e-300)[:, None]
    for _ in range(5):
        ratio *= ratio
    return np.asarray(peak * ratio.mean(axis=1) ** (1 / 32))


def _score(rows: Rows, placed: IntArray) -> FloatArray:
    times = rows.slot_loads(placed).sum(axis=2) / rows.speed
    return np.asarray(_soft_peak(times) + 0.2 * times.max(axis=1))


def _shaken(rows: Rows, placed: IntArray, rng: np.random.Generator, *, anew: bool) -> IntArray:
    count, experts = rows.weights.shape
    at, flat = np.arange(count), placed.reshape(count, -1)
    busiest = (rows.slot_loads(placed).sum(axis=2) / rows.speed).argmax(axis=1)
    hot = busiest * rows.slots + rng.integers(rows.slots, size=count)
    has_spare = flat.shape[1] > experts
    # Under a rule, moving a replica changes shares too, so more trials keep their counts.
    chances = (0.9, 0.3, 0.2) if rows.rule is None or anew else (0.5, 0.15)
    for chance in chances if has_spare else ():
        copies = by_expert(flat, experts)
        slot = ((copies[at[:, None], flat] > 1) * rng.uniform(1, 2, flat.shape)).argmax(axis=1)
        light = (rows.weights / copies * rng.random(copies.shape)).argmin(axis=1)
        choices = (flat[at, hot], light, rng.integers(experts, size=count))
        expert = np.choose(rng.integers(3, size=count), choices)
        may = (copies[at, expert] < rows.most) & (rng.random(count) < chance)
        flat[at[may], slot[may]] = expert[may]
    if anew and has_spare:
        return rows.packed(flat)
    for one in (hot, *rng.integers(flat.shape[1], size=(0 if has_spare else 2, count))):
        other = rng.integers(flat.shape[1], size=count)
        flat[at, one], flat[at, other] = flat[at, other], flat[at, one]
    return rows.separated(flat.reshape(placed.shape))


def paired(rows: Rows, placed: IntArray, turns: int, run: Run) -> IntArray:
    """Return placements with two slots per GPU after annealing the numbers of copies.

    The best packing of pairs puts the k-th heaviest copy with the k-th lightest, so a trial costs
    one sort. Splitting a light expert, as greedy replication never does, can lower the peak.
    """
    rng, (count, experts) = run.rng("pairs"), rows.weights.shape
    at, copies = np.arange(count), by_expert(placed, experts).copy()
    ids = np.tile(np.arange(experts), count)
    spare = ids.repeat(copies.ravel() - 1).reshape(count, -1)
    score = np.full(count, np.inf)
    for turn in range(turns):
        if turn % 64 == 0 and run.stopping():
            break
        slot, expert = rng.integers([spare.shape[1], experts], size=(count, 2)).T
        if turn % 2:
            expert = spare[at, rng.integers(spare.shape[1], size=count)]
        old, trial = spare[at, slot], copies.copy()
        trial[at, old] -= 1
        trial[at, expert] += 1
        loads = np.sort((rows.weights / trial).ravel().repeat(trial.ravel()).reshape(count, -1))
        found = _soft_peak(loads[:, : rows.gpus] + loads[:, : rows.gpus - 1 : -1])
        slack = 1 + 0.2 / rows.gpus * (1 - turn / turns) ** 2 * rng.exponential(size=count)
        taken = (found <= score * slack) & (trial[at, expert] <= rows.most)
        copies[taken], score[taken] = trial[taken], found[taken]
        spare[at[taken], slot[taken]] = expert[taken]
    new = descend(rows, rows.packed(ids.repeat(copies.ravel()).reshape(count, -1)), 0, rows.gpus)
    return np.where((rows.peaks(new) < rows.peaks(placed))[:, None, None], new, placed)
