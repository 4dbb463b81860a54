"""Iterated local search for the minimum peak GPU load, over replica swaps and replica counts.

It is vectorised over n independent packing problems (layers, or their nodes), one per row. A
placement [n, G, c] holds one of E experts in each of c slots of G GPUs, and the replicas of an
expert share its load. The entry point is `iterated_local_search`.
"""

from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.replica_rules import Nearest, ReplicaRule
from planner.models.expert_placement.view import BoolArray, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.greedy import longest_first, pick, replicate
from planner.solvers.expert_placement.common.pins import repair_by_swaps
from planner.solvers.expert_placement.search.load.replica_layout import (
    out_of_range,
    pack_by_node,
    swap_ranges,
)

PARTNERS = 128
"""Number of slots, on the lightest GPUs, with which the busiest GPU tries to swap."""
TRIAL_WORK = 40_000
"""Pairs of slots per iteration, over all rows; it sets the number of trials per row."""
MAX_TRIALS = 32
"""Maximum number of perturbations of one row per iteration."""
PEAK_WEIGHT = 0.2
"""Weight of the true peak, beside its smooth surrogate, in the acceptance score."""
ANNEALING_TEMPERATURE = 0.2
"""Initial temperature for replica counts, relative to the score per GPU."""


@dataclass(frozen=True, eq=False)
class PackingBatch:
    """A batch of n packing problems of equal size."""

    weights: FloatArray
    """[n, E] load of each expert."""
    speed: FloatArray
    """[n, G] relative speed of each GPU."""
    slots: int
    distinct: bool
    """Whether the replicas of an expert must be on different GPUs."""
    rule: ReplicaRule | None = None
    """Without one, replicas take equal shares."""
    ids: IntArray | None = None
    """[n, E] the model's number of each expert, for the rule."""
    allowed: BoolArray | None = None
    """[n, G, E] pins, which must leave each row a placement."""

    def __getitem__(self, rows: IntArray) -> "PackingBatch":
        ids = None if self.ids is None else self.ids[rows]
        allowed = None if self.allowed is None else self.allowed[rows]
        return replace(
            self, weights=self.weights[rows], speed=self.speed[rows], ids=ids, allowed=allowed
        )

    @property
    def gpus(self) -> int:
        """The number of GPUs, G."""
        return int(self.speed.shape[1])

    @property
    def max_replicas(self) -> int:
        """The maximum number of replicas of an expert."""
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
        return self.pack(replicate(self.weights, self.gpus * self.slots, self.max_replicas)[0])

    def pack(self, owner: IntArray) -> IntArray:
        """Return placements of the replicas `owner` [n, G c], longest first."""
        if isinstance(self.rule, Nearest):
            return self.repair(pack_by_node(self.rule, self.weights, owner, self.speed))
        loads = slot_loads(self.weights, owner[:, None])[:, 0]
        speed = self.speed if np.ptp(self.speed) else None
        return self.repair(pick(owner, longest_first(loads, self.gpus, speed)))

    def repair(self, placed: IntArray) -> IntArray:
        """Swap replicas that repeat on a GPU or violate a pin with those closest in load."""
        rows = np.arange(len(placed))
        while self.distinct:
            placed[rows] = active = np.sort(placed[rows], axis=2)
            repeats = np.diff(active, axis=2, prepend=-1).reshape(len(rows), -1) == 0
            has_any = repeats.any(axis=1)
            if not has_any.any():
                break
            rows, active, index = rows[has_any], active[has_any], np.arange(has_any.sum())
            gpu, slot = np.divmod(repeats[has_any].argmax(axis=1), self.slots)
            expert, loads = active[index, gpu, slot], slot_loads(self.weights[rows], active)
            change = np.abs(loads - loads[index, gpu, slot, None, None])
            change[(active == expert[:, None, None]).any(axis=2)] = np.inf
            change[
                holdings(active[index, gpu], self.weights.shape[1])[index[:, None, None], active]
            ] = np.inf
            other, other_slot = np.divmod(change.reshape(len(index), -1).argmin(axis=1), self.slots)
            placed[rows, gpu, slot], placed[rows, other, other_slot] = (
                active[index, other, other_slot],
                expert,
            )
            for row in rows[np.isinf(change[index, other, other_slot])]:
                # No swap helps. Round-robin puts up to G replicas on different GPUs.
                placed[row] = np.sort(placed[row], axis=None).reshape(self.slots, -1).T
        if self.allowed is None:
            return placed
        return repair_by_swaps(self.allowed, placed, self.weights, distinct=self.distinct)


class _SwapState:
    """Mutable placements with their loads. GPU g of row i has the index i G + g."""

    def __init__(self, batch: PackingBatch, placed: IntArray) -> None:
        self.batch, self.speed = batch, batch.speed.ravel()
        self.placed = placed.reshape(-1, batch.slots).copy()
        self.slot_load = batch.slot_loads(placed).reshape(self.placed.shape)
        self.load = self.slot_load.sum(axis=1)
        self.held = holdings(self.placed, batch.weights.shape[1])
        self.barred = None if batch.allowed is None else ~batch.allowed.reshape(self.held.shape)
        self.ranges = None
        if batch.rule is not None:
            self.ranges = swap_ranges(batch.rule, placed, batch.ids).reshape(-1, batch.slots, 2)

    def ranked(self, rows: IntArray) -> IntArray:
        """Return the GPUs of some rows, the lightest first."""
        times = (self.load / self.speed).reshape(-1, self.batch.gpus)[rows]
        return np.asarray(times.argsort(axis=1) + self.batch.gpus * rows[:, None])

    def best_swaps(self, high: IntArray, low: IntArray) -> tuple[FloatArray, IntArray]:
        """Return the gain in peak load and the index of the best swap for each pair of GPUs."""
        given, taken, load, speed = self.slot_load[high], self.slot_load[low], self.load, self.speed
        # Infinite loads rule out the replicas that must not move to the other GPU.
        if self.ranges is not None:
            given[out_of_range(self.ranges[high], low % self.batch.gpus)] = np.inf
            taken[out_of_range(self.ranges[low], high % self.batch.gpus)] = -np.inf
        if self.batch.distinct or self.ranges is not None:
            given[self.held[low[:, None], self.placed[high]]] = np.inf
            taken[self.held[high[:, None], self.placed[low]]] = -np.inf
        if self.barred is not None:
            given[self.barred[low[:, None], self.placed[high]]] = np.inf
            taken[self.barred[high[:, None], self.placed[low]]] = -np.inf
        # Shifting this load would make both GPUs finish together.
        ideal = (load[high] * speed[low] - load[low] * speed[high]) / (speed[high] + speed[low])
        deviation = (given - ideal[:, None])[:, :, None] - taken[:, None]
        swap = np.abs(deviation, out=deviation).reshape(len(high), -1).argmin(axis=1)
        pair, (out, back) = np.arange(len(high)), np.divmod(swap, self.batch.slots)
        shift = given[pair, out] - taken[pair, back]
        after = np.maximum((load[high] - shift) / speed[high], (load[low] + shift) / speed[low])
        return load[high] / speed[high] * (1 - 1e-12) - after, swap

    def apply(self, high: IntArray, low: IntArray, swap: IntArray) -> None:
        """Carry out swaps that `best_swaps` returned."""
        out, back = np.divmod(swap, self.batch.slots)
        for gpu, slot, other in ((high, out, low), (low, back, high)):
            expert = self.placed[gpu, slot]
            self.held[gpu, expert], self.held[other, expert] = False, True
        for table in (self.placed, self.slot_load, self.ranges):
            if table is not None:
                table[high, out], table[low, back] = table[low, back], table[high, out]
        for gpu in (high, low):
            self.load[gpu] = self.slot_load[gpu].sum(axis=1)


def descend(batch: PackingBatch, placed: IntArray, rounds: int, steps: int) -> IntArray:
    """Return the placements after a descent by pairwise swaps, which raises no peak.

    In each of the `rounds`, every heavy GPU swaps with one light GPU. In each of the `steps` after
    them, the busiest GPU takes its best swap with any light GPU.
    """
    if batch.gpus == 1:
        return placed
    state, active, half = _SwapState(batch, placed), np.arange(len(placed)), batch.gpus // 2
    for iteration in range(min(rounds, half)):
        order = state.ranked(active)
        high, low = (
            order[:, : -half - 1 : -1].ravel(),
            np.roll(order[:, :half], -iteration, 1).ravel(),
        )
        gain, swap = state.best_swaps(high, low)
        state.apply(high[gain > 0], low[gain > 0], swap[gain > 0])
    partners = min(batch.gpus - 1, max(PARTNERS // batch.slots, 2))
    for _ in range(steps):
        order = state.ranked(active)
        high, low = order[:, -1].repeat(partners), order[:, :partners].ravel()
        gain, swap = state.best_swaps(high, low)
        best = gain.reshape(-1, partners).argmax(axis=1) + partners * np.arange(len(active))
        active, best = active[gain[best] > 0], best[gain[best] > 0]
        if not len(active):
            break
        state.apply(high[best], low[best], swap[best])
    return state.placed.reshape(placed.shape)


def iterated_local_search(
    batch: PackingBatch, placed: IntArray, target: FloatArray, iterations: int, run: Run
) -> IntArray:
    """Return the best placements found; a row stops once its peak is at most `target`.

    An iteration perturbs each row several times, descends from each trial, and continues from the
    best trial unless it is worse than the current placement.
    """
    rng, best = run.rng("swaps"), descend(batch, placed, rounds=4, steps=4 * batch.gpus)
    width = placed[0].size
    best_peaks, current, score = batch.peaks(best), best.copy(), _acceptance_score(batch, best)
    failures = np.zeros(len(best), dtype=np.int64)
    repack_period = 2 if batch.rule is None else 4  # Repacking discards a tuned layout.
    for iteration in range(min(iterations, width**3 // 8)):
        active = np.flatnonzero(best_peaks > target)
        if not len(active) or run.stopping():
            break
        tries = int(np.clip(TRIAL_WORK // (len(active) * width * batch.slots), 1, MAX_TRIALS))
        trial_batch = batch[active.repeat(tries)]
        trial = _perturb(
            trial_batch, current[active.repeat(tries)], rng, repack=iteration % repack_period == 1
        )
        trial = descend(trial_batch, trial, rounds=2, steps=12)
        scores = _acceptance_score(trial_batch, trial)
        chosen = scores.reshape(-1, tries).argmin(axis=1) + tries * np.arange(len(active))
        failures[active] = np.where(
            scores[chosen] < score[active] * (1 - 1e-9), 0, failures[active] + tries
        )
        # After about as many failed trials as there are neighbours, accept an arbitrary one.
        escapes = failures[active] > width**2 // 4
        chosen[escapes], failures[active[escapes]] = tries * np.flatnonzero(escapes), 0
        is_accepted = escapes | (scores[chosen] <= score[active])
        current[active[is_accepted]] = trial[chosen[is_accepted]]
        score[active[is_accepted]] = scores[chosen[is_accepted]]
        trial_peaks = trial_batch.peaks(trial)
        chosen = trial_peaks.reshape(-1, tries).argmin(axis=1) + tries * np.arange(len(active))
        is_better = trial_peaks[chosen] < best_peaks[active]
        best[active[is_better]], best_peaks[active[is_better]] = (
            trial[chosen[is_better]],
            trial_peaks[chosen[is_better]],
        )
    return best


def _soft_peak(times: FloatArray) -> FloatArray:
    """Return the 32-norm of each row: unlike the peak it falls when a runner-up is relieved."""
    peak = times.max(axis=1)
    ratio = times / np.maximum(peak, 1e-300)[:, None]
    for _ in range(5):
        ratio *= ratio
    return np.asarray(peak * ratio.mean(axis=1) ** (1 / 32))


def _acceptance_score(batch: PackingBatch, placed: IntArray) -> FloatArray:
    times = batch.slot_loads(placed).sum(axis=2) / batch.speed
    return np.asarray(_soft_peak(times) + PEAK_WEIGHT * times.max(axis=1))


def _perturb(
    batch: PackingBatch, placed: IntArray, rng: np.random.Generator, *, repack: bool
) -> IntArray:
    """Give random redundant slots to other experts, then `repack` or swap random replicas."""
    count, experts = batch.weights.shape
    row, flat = np.arange(count), placed.reshape(count, -1)
    busiest = (batch.slot_loads(placed).sum(axis=2) / batch.speed).argmax(axis=1)
    hot = busiest * batch.slots + rng.integers(batch.slots, size=count)
    has_spare = flat.shape[1] > experts
    # Under a rule, moving a replica changes shares too, so more trials keep their counts.
    chances = (0.9, 0.3, 0.2) if batch.rule is None or repack else (0.5, 0.15)
    for chance in chances if has_spare else ():
        replicas = by_expert(flat, experts)
        slot = ((replicas[row[:, None], flat] > 1) * rng.uniform(1, 2, flat.shape)).argmax(axis=1)
        light = (batch.weights / replicas * rng.random(replicas.shape)).argmin(axis=1)
        choices = (flat[row, hot], light, rng.integers(experts, size=count))
        expert = np.choose(rng.integers(3, size=count), choices)
        changes = (replicas[row, expert] < batch.max_replicas) & (rng.random(count) < chance)
        flat[row[changes], slot[changes]] = expert[changes]
    if repack and has_spare:
        return batch.pack(flat)
    for one in (hot, *rng.integers(flat.shape[1], size=(0 if has_spare else 2, count))):
        other = rng.integers(flat.shape[1], size=count)
        flat[row, one], flat[row, other] = flat[row, other], flat[row, one]
    return batch.repair(flat.reshape(placed.shape))


def anneal_replica_counts(
    batch: PackingBatch, placed: IntArray, iterations: int, run: Run
) -> IntArray:
    """Improve placements with two slots per GPU by simulated annealing on the replica counts.

    The best packing of pairs puts the k-th heaviest replica with the k-th lightest, so a trial
    costs one sort. Splitting a light expert, as greedy replication never does, can lower the peak.
    """
    rng, (count, experts) = run.rng("pairs"), batch.weights.shape
    row, replicas = np.arange(count), by_expert(placed, experts).copy()
    ids = np.tile(np.arange(experts), count)
    spare = ids.repeat(replicas.ravel() - 1).reshape(count, -1)
    score = np.full(count, np.inf)
    for iteration in range(iterations):
        if iteration % 64 == 0 and run.stopping():
            break
        slot, expert = rng.integers([spare.shape[1], experts], size=(count, 2)).T
        if iteration % 2:
            expert = spare[row, rng.integers(spare.shape[1], size=count)]
        old, trial = spare[row, slot], replicas.copy()
        trial[row, old] -= 1
        trial[row, expert] += 1
        loads = np.sort((batch.weights / trial).ravel().repeat(trial.ravel()).reshape(count, -1))
        trial_score = _soft_peak(loads[:, : batch.gpus] + loads[:, : batch.gpus - 1 : -1])
        slack = 1 + ANNEALING_TEMPERATURE / batch.gpus * (
            1 - iteration / iterations
        ) ** 2 * rng.exponential(size=count)
        accepted = (trial_score <= score * slack) & (trial[row, expert] <= batch.max_replicas)
        replicas[accepted], score[accepted] = trial[accepted], trial_score[accepted]
        spare[row[accepted], slot[accepted]] = expert[accepted]
    new = descend(
        batch,
        batch.pack(ids.repeat(replicas.ravel()).reshape(count, -1)),
        rounds=0,
        steps=batch.gpus,
    )
    return np.where((batch.peaks(new) < batch.peaks(placed))[:, None, None], new, placed)
