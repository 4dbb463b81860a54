"""A periodic schedule of a plan's matchings, and its time to agree in a replay.

A plan's `consensus_time` is a guarantee for exchanges that are drawn at random. A fixed cycle of
the same exchanges is usually faster, by a factor that differs between plans, but can be slower.

A schedule is a list of slots. Each slot lists the edges whose two workers average their models.
A *deviation* is the matrix that maps the initial models to their differences from the mean.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView, compile_view
from planner.solvers.gossip_rates.common.limits import max_scale

GOLDEN = 0.6180339887498949
"""The inverse of the golden ratio. Its multiples, modulo 1, spread evenly over [0, 1)."""
MIN_LENGTH = 32
SLOTS_PER_MATCHING = 4
"""The default period has this many slots per matching, and at least `MIN_LENGTH`."""
MAX_NODES = 400
"""Most workers for which a replay, which needs dense matrices, takes about a second."""
FINAL_ERROR = 1e-6
"""The relative squared error at which the workers agree."""
MAX_DOUBLINGS = 40
"""Workers that do not agree within 2^40 periods never do."""


def periodic_schedule(plan: MatchingPlan, length: int | None = None) -> list[list[int]]:
    """Return about `length` slots, in which each matching recurs evenly and at least once."""
    if length is None:
        length = max(MIN_LENGTH, SLOTS_PER_MATCHING * len(plan.share))
    min_slots = np.where(plan.share > 0, 1, 0)
    rounded = np.rint(plan.share * length / (plan.share.sum() or 1.0))
    slot_counts = np.maximum(rounded, min_slots).astype(int).tolist()

    # Each matching has its own phase. With a common one, all rare matchings would be due in the
    # middle of the period, and the frequent ones would follow themselves, which averages nothing.
    # Equal shares simply take turns.
    phases = (np.arange(len(slot_counts)) + 0.5) * GOLDEN % 1
    if len(set(slot_counts)) == 1:
        phases.sort()
    due_times = []
    for matching, (count, phase) in enumerate(zip(slot_counts, phases.tolist(), strict=True)):
        due_times += [((turn + phase) / count, matching) for turn in range(count)]

    edges_by_matching = np.split(plan.edge, plan.start[1:-1])
    return [edges_by_matching[matching].tolist() for _, matching in sorted(due_times)]


def can_replay(instance: GossipRates) -> bool:
    """Return whether the plans are for plain averaging, on a network that is small enough."""
    return instance.objective == "fastest_mixing" and instance.view.nodes <= MAX_NODES


def replayed_time(instance: GossipRates, slots: list[list[int]]) -> float:
    """Return the time until repeating the slots makes the workers agree, from the worst start."""
    time, _ = replay(instance, slots, worst_error)
    return time


def replay(
    instance: GossipRates, slots: list[list[int]], error: Callable[[FloatArray], float]
) -> tuple[float, int | None]:
    """Return the time and the number of slots until `error` has fallen to `FINAL_ERROR`.

    A slot lasts as long as its slowest exchange. If that pace would exceed a limit on the rates,
    all slots are stretched alike. The time is infinite if the workers never agree.
    """
    view = _without_rounds(instance)
    slots = [slot for slot in slots if slot]
    if not slots:
        return math.inf, None

    slot_times = np.array([view.duration[slot].max() for slot in slots])
    rate = np.bincount(np.concatenate(slots), minlength=view.edges) / slot_times.sum()
    slot_times /= min(1.0, max_scale(view, rate))

    count = _slots_to_agree(view.nodes, [view.ends[slot] for slot in slots], error)
    if count is None:
        return math.inf, None
    periods, rest = divmod(count, len(slots))
    return float(periods * slot_times.sum() + slot_times[:rest].sum()), count


def _without_rounds(instance: GossipRates) -> NetworkView:
    """Return the network with each edge's own duration and rate limit, not those of a round."""
    budget = instance.budget
    if not budget.matching:
        return instance.view
    budget = budget.model_copy(update={"matching": False, "node": budget.node or 1.0})
    return compile_view(instance.model_copy(update={"budget": budget}))


def _slots_to_agree(
    nodes: int, pairs: list[IntArray], error: Callable[[FloatArray], float]
) -> int | None:
    """Return the number of slots until agreement, by bisection, as the error never rises.

    `pairs` has the workers of each slot, shape (k, 2).
    """
    deviation = np.eye(nodes) - 1 / nodes

    # `powers[k]` is the deviation after 2^k periods.
    powers = [_averaged(deviation, pairs)]
    while error(powers[-1]) > FINAL_ERROR:
        if len(powers) > MAX_DOUBLINGS:
            return None
        powers.append(powers[-1] @ powers[-1])

    # Find the most whole periods after which the workers still disagree.
    periods = 0
    for exponent in reversed(range(len(powers) - 1)):
        later = powers[exponent] @ deviation
        if error(later) > FINAL_ERROR:
            deviation = later
            periods += 2**exponent

    # In the next period, they disagree after `low` slots and agree after `high`.
    low, high = 0, len(pairs)
    while high - low > 1:
        middle = (low + high) // 2
        later = _averaged(deviation, pairs[low:middle])
        if error(later) <= FINAL_ERROR:
            high = middle
        else:
            deviation, low = later, middle
    return periods * len(pairs) + high


def _averaged(deviation: FloatArray, pairs: list[IntArray]) -> FloatArray:
    """Return the deviation after further slots."""
    deviation = deviation.copy()
    for slot_pairs in pairs:
        i, j = slot_pairs.T
        deviation[i] = deviation[j] = (deviation[i] + deviation[j]) / 2
    return deviation


def worst_error(deviation: FloatArray) -> float:
    """Return the relative squared error of the worst start, the squared spectral norm."""
    return float(np.linalg.eigvalsh(deviation.T @ deviation)[-1])


def mean_error(deviation: FloatArray) -> float:
    """Return the expected relative squared error of a random start."""
    return float(np.vdot(deviation, deviation)) / (len(deviation) - 1)
