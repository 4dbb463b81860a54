"""Iterated local search for the minimum peak GPU load, over replica swaps and replica counts.

The search is vectorised over n independent packing problems (layers, or their nodes), one per row.
A placement [n, G, c] holds one of E experts in each of c slots of G GPUs. An expert in several
slots has several *replicas*, which share its load, and all but one of those slots are *redundant*.
The *peak* is the highest load of a GPU divided by its speed. The replicas' shares are equal, unless
the serving engine has a *replica rule* (`batch.rule`), such as sending tokens to the nearest one.

`iterated_local_search` perturbs the replica counts and positions, and descends by swaps.
`anneal_replica_counts` prepares its start in the special case of two slots per GPU.

All constants, and the lengths of the descents, are tuning values.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.load.packing_batch import PackingBatch
from planner.solvers.expert_placement.search.load.swaps import descend

TRIAL_WORK = 40_000
"""Budget of an iteration, in pairs of slots to consider for swaps, over all trials of all rows.

The fewer rows are still active, the more trials each of them gets.
"""
MAX_TRIALS = 32
"""Maximum number of perturbations of one row per iteration."""
PEAK_WEIGHT = 0.2
"""Weight of the true peak, beside its smooth surrogate, in the acceptance score."""
SQUARINGS = 5
"""The smooth surrogate of the peak is the power mean with the exponent 2^SQUARINGS."""
REASSIGNMENT_CHANCES = (0.9, 0.3, 0.2)
"""Probability of each of a perturbation's attempts to give a redundant slot to another expert."""
REASSIGNMENT_CHANCES_UNDER_RULE = (0.5, 0.15)
"""The same under an engine's replica rule, where merely moving a replica changes the shares."""
ANNEALING_TEMPERATURE = 0.2
"""Initial temperature for replica counts, relative to the score per GPU."""
STOP_CHECK_PERIOD = 64
"""Iterations of the annealing between two looks at the clock."""


def iterated_local_search(
    batch: PackingBatch, placed: IntArray, target: FloatArray, iterations: int, run: Run
) -> IntArray:
    """Return the placements [n, G, c] with the lowest peaks that a search from `placed` finds.

    An iteration perturbs each row several times, and descends from each of these *trials*. The row
    continues from its best trial unless that is worse than its current placement. A row stops once
    its peak is at most its `target` [n], and all stop after `iterations`.
    """
    rng = run.rng("swaps")
    width = batch.gpus * batch.slots
    max_iterations = min(iterations, width**3 // 8)  # Tiny problems need fewer.
    max_failures = width**2 // 4  # About as many as a placement has neighbours.
    repack_period = 2 if batch.rule is None else 4  # Repacking discards a layout tuned to the rule.

    best = descend(batch, placed, rounds=4, steps=4 * batch.gpus)
    best_peaks = batch.peaks(best)
    current = best.copy()
    current_scores = _acceptance_scores(batch, best)
    failures = np.zeros(len(best), dtype=np.int64)

    for iteration in range(max_iterations):
        active = np.flatnonzero(best_peaks > target)
        if not len(active) or run.stopping():
            break

        # The trials of each active row are consecutive rows of a larger batch.
        work_per_trial = len(active) * width * batch.slots
        trials_per_row = int(np.clip(TRIAL_WORK // work_per_trial, 1, MAX_TRIALS))
        first_trial = trials_per_row * np.arange(len(active))
        trial_rows = active.repeat(trials_per_row)
        trial_batch = batch[trial_rows]
        repack = iteration % repack_period == 1
        trials = _perturb(trial_batch, current[trial_rows], rng, repack=repack)
        trials = descend(trial_batch, trials, rounds=2, steps=12)

        scores = _acceptance_scores(trial_batch, trials)
        chosen = first_trial + scores.reshape(-1, trials_per_row).argmin(axis=1)
        improves = scores[chosen] < current_scores[active] * (1 - 1e-9)
        failures[active] = np.where(improves, 0, failures[active] + trials_per_row)

        # A row that is stuck in a local optimum accepts its first trial, however bad.
        is_stuck = failures[active] > max_failures
        chosen[is_stuck] = first_trial[is_stuck]
        failures[active[is_stuck]] = 0
        is_accepted = is_stuck | (scores[chosen] <= current_scores[active])
        current[active[is_accepted]] = trials[chosen[is_accepted]]
        current_scores[active[is_accepted]] = scores[chosen[is_accepted]]

        # The best placement is judged by its true peak, so it may come from another trial.
        trial_peaks = trial_batch.peaks(trials)
        lowest = first_trial + trial_peaks.reshape(-1, trials_per_row).argmin(axis=1)
        is_new_best = trial_peaks[lowest] < best_peaks[active]
        best[active[is_new_best]] = trials[lowest[is_new_best]]
        best_peaks[active[is_new_best]] = trial_peaks[lowest[is_new_best]]

    return best


def _acceptance_scores(batch: PackingBatch, placed: IntArray) -> FloatArray:
    """Return the score [n] by which the search compares placements; lower is better."""
    times = batch.gpu_times(placed)
    return np.asarray(_soft_peak(times) + PEAK_WEIGHT * times.max(axis=1))


def _soft_peak(times: FloatArray) -> FloatArray:
    """Return mean(t^32)^(1 / 32) of the GPUs' `times` t [n, G].

    Unlike the peak, it also falls when the second busiest GPU is relieved.
    """
    peak = times.max(axis=1)
    powers = times / np.maximum(peak, 1e-300)[:, None]
    for _ in range(SQUARINGS):
        powers *= powers
    return np.asarray(peak * powers.mean(axis=1) ** (1 / 2**SQUARINGS))


def _perturb(
    batch: PackingBatch, placed: IntArray, rng: np.random.Generator, *, repack: bool
) -> IntArray:
    """Return a random, feasible variation of `placed` [n, G, c], which may be overwritten.

    Some redundant slots go to other experts. Then the replicas are packed again if `repack` is set
    and there are redundant slots. Otherwise a few of them are swapped.
    """
    row_count, experts = batch.weights.shape
    rows = np.arange(row_count)
    slots = placed.reshape(row_count, -1)
    width = slots.shape[1]

    busiest_gpu = batch.gpu_times(placed).argmax(axis=1)
    busy_slot = busiest_gpu * batch.slots + rng.integers(batch.slots, size=row_count)
    swapped_slots = [busy_slot]

    if width > experts:
        chances: tuple[float, ...] = REASSIGNMENT_CHANCES
        # Under a rule, the swap below changes the shares by itself, so fewer slots are reassigned.
        # Repacking makes no such swap.
        if batch.rule is not None and not repack:
            chances = REASSIGNMENT_CHANCES_UNDER_RULE
        for chance in chances:
            _reassign_redundant_slot(batch, slots, busy_slot, chance, rng)
        if repack:
            return batch.pack(slots)
    else:
        # Swaps are the only possible change, so make two more.
        swapped_slots.extend(rng.integers(width, size=(2, row_count)))

    for slot in swapped_slots:
        other = rng.integers(width, size=row_count)
        slots[rows, slot], slots[rows, other] = slots[rows, other], slots[rows, slot]
    return batch.repair(slots.reshape(placed.shape))


def _reassign_redundant_slot(
    batch: PackingBatch,
    slots: IntArray,
    busy_slot: IntArray,
    chance: float,
    rng: np.random.Generator,
) -> None:
    """In each row of `slots` [n, G c], give a redundant slot to another expert with some `chance`.

    The new expert is, with equal probability, the one in `busy_slot` [n], a light one, or any one.
    """
    row_count, experts = batch.weights.shape
    rows = np.arange(row_count)
    counts = by_expert(slots, experts)

    # The largest of some random keys selects one redundant slot uniformly.
    is_redundant = counts[rows[:, None], slots] > 1
    slot = np.where(is_redundant, rng.uniform(1, 2, slots.shape), 0.0).argmax(axis=1)

    busy_expert = slots[rows, busy_slot]
    light_expert = (batch.weights / counts * rng.random(counts.shape)).argmin(axis=1)
    any_expert = rng.integers(experts, size=row_count)
    expert = np.choose(rng.integers(3, size=row_count), (busy_expert, light_expert, any_expert))

    is_changed = (counts[rows, expert] < batch.max_replicas) & (rng.random(row_count) < chance)
    slots[rows[is_changed], slot[is_changed]] = expert[is_changed]


def anneal_replica_counts(
    batch: PackingBatch, placed: IntArray, iterations: int, run: Run
) -> IntArray:
    """Improve placements with two slots per GPU by simulated annealing on the replica counts.

    The best packing of pairs puts the k-th heaviest replica with the k-th lightest, so evaluating
    counts takes one sort. Splitting a light expert, as greedy replication never does, can lower
    the peak. A row keeps its placement if the result is no better.
    """
    rng = run.rng("pairs")
    row_count, experts = batch.weights.shape
    rows = np.arange(row_count)
    expert_ids = np.tile(np.arange(experts), row_count)

    # The state is the `counts` [n, E], and the expert of each redundant slot [n, redundant].
    counts = by_expert(placed, experts).copy()
    extra_replicas = counts.ravel() - 1  # Counts [1, 3, 2] give the redundant experts [1, 1, 2].
    redundant_experts = expert_ids.repeat(extra_replicas).reshape(row_count, -1)
    redundant = redundant_experts.shape[1]
    scores = np.full(row_count, np.inf)

    for iteration in range(iterations):
        if iteration % STOP_CHECK_PERIOD == 0 and run.stopping():
            break

        # Give a redundant slot to any expert, or every second time to one that is replicated.
        slot, new_expert = rng.integers([redundant, experts], size=(row_count, 2)).T
        if iteration % 2 == 1:
            new_expert = redundant_experts[rows, rng.integers(redundant, size=row_count)]
        trial_counts = counts.copy()
        trial_counts[rows, redundant_experts[rows, slot]] -= 1
        trial_counts[rows, new_expert] += 1

        replica_loads = (batch.weights / trial_counts).ravel().repeat(trial_counts.ravel())
        ascending = np.sort(replica_loads.reshape(row_count, -1))
        descending = ascending[:, ::-1]
        trial_scores = _soft_peak(ascending[:, : batch.gpus] + descending[:, : batch.gpus])

        # This is the Metropolis rule for the relative change in the score.
        # With an exponential variate, a relative rise d is accepted with probability exp(-d / T).
        temperature = ANNEALING_TEMPERATURE / batch.gpus * (1 - iteration / iterations) ** 2
        is_accepted = trial_scores <= scores * (1 + temperature * rng.exponential(size=row_count))
        is_accepted &= trial_counts[rows, new_expert] <= batch.max_replicas
        counts[is_accepted] = trial_counts[is_accepted]
        scores[is_accepted] = trial_scores[is_accepted]
        redundant_experts[rows[is_accepted], slot[is_accepted]] = new_expert[is_accepted]

    packed = batch.pack(expert_ids.repeat(counts.ravel()).reshape(row_count, -1))
    annealed = descend(batch, packed, rounds=0, steps=batch.gpus)
    is_better = batch.peaks(annealed) < batch.peaks(placed)
    return np.where(is_better[:, None, None], annealed, placed)
