"""Combinatorial lower bounds on the makespan, each with a proof that is quick to verify.

Activity i takes d_i periods and uses r_ik of the C_k units of resource k. `best_bound` tries four
bounds, the cheap ones first:

1. The critical path: the longest chain of precedences and lags.
2. Energy: the total work sum_i d_i r_ik on a resource, divided by its capacity.
3. A clique: activities of which no two can overlap, so that they run in sequence.
4. Energetic reasoning: assume that the project ends by some *horizon*. If an interval must then
   hold more work than a resource supplies, the makespan exceeds that horizon.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.certificate import (
    CliqueProof,
    CycleCertificate,
    DemandCertificate,
    EnergyProof,
    PathProof,
    Proof,
    WindowProof,
)
from planner.models.rcpsp.cliques import clique_value, greedy_cliques, one_machine
from planner.models.rcpsp.lags import critical_path, heads, tails
from planner.models.rcpsp.view import View

MAX_ACTIVITIES_FOR_CLIQUES = 600
"""The greedy search for cliques needs the longest paths between all pairs of activities, which take
cubic time."""
MAX_ACTIVITIES_FOR_INTERVALS = 150
"""Energetic reasoning tests a quadratic number of intervals."""


def find_impossible(view: View) -> CycleCertificate | DemandCertificate | None:
    """Return a positive cycle of lags or a demand above a capacity, or `None` without either."""
    cycle = heads(view).cycle
    if cycle:
        return CycleCertificate(cycle=np.array(cycle, np.int64))

    # An activity without duration uses no resources, whatever its demand.
    # The axes are [activity, resource].
    exceeds_capacity = (view.demand > view.capacity) & (view.duration > 0)[:, None]
    if exceeds_capacity.any():
        activity, resource = np.argwhere(exceeds_capacity)[0].tolist()
        return DemandCertificate(activity=activity, resource=resource)
    return None


def path_value(view: View, path: IntArray) -> int | None:
    """Return the lags along a path plus its last duration, or `None` if an arc is missing.

    No start is negative, so the path may begin at any activity.
    """
    arcs = view.strictest_arcs()
    length = 0
    for pair in zip(path[:-1].tolist(), path[1:].tolist(), strict=True):
        if pair not in arcs:
            return None
        length += arcs[pair].weight
    return length + int(view.duration[path[-1]])


def energy_value(view: View, resource: int) -> int:
    """Return ceil(sum_i d_i r_ik / C_k) in periods, or 0 without work or without capacity."""
    work = int(view.energy[:, resource].sum())  # `energy[i, k]` is d_i r_ik.
    capacity = int(view.capacity[resource])
    if not work or not capacity:
        return 0
    return -(-work // capacity)


def window_work(view: View, resource: int, horizon: int, begin: IntArray, end: int) -> IntArray:
    """Return the work on a resource that must lie in [begin, end), for each entry of `begin`.

    The project is assumed to end by `horizon`.
    """
    earliest = heads(view).length
    latest = horizon - tails(view).length
    return _required_work(view, resource, earliest, latest, begin, end)


def round_up_to_gcd(view: View, value: int) -> int:
    """Round a lower bound up to a multiple of `view.time_gcd`, as the optimal makespan is one."""
    return -(-value // view.time_gcd) * view.time_gcd


def quick_bound(view: View) -> tuple[int, Proof]:
    """Return the best of the cheap lower bounds and its proof."""
    return best_bound(view, ceiling=0)


def best_bound(view: View, ceiling: int | None = None) -> tuple[int, Proof]:
    """Return the best lower bound and its proof. `find_impossible` must have found nothing.

    `ceiling` is an upper bound, such as the makespan of a known plan. The costly bounds (greedy
    cliques and energetic reasoning) are tried only while the lower bound is below it.
    """
    bound, proof = _cheap_bound(view)

    is_closed = ceiling is not None and bound >= ceiling
    if view.activities <= MAX_ACTIVITIES_FOR_CLIQUES and not is_closed:
        cliques = greedy_cliques(view)
        if cliques:
            best_clique = cliques[0]  # They are sorted by their bound.
            clique_bound = clique_value(view, best_clique) or 0
            if clique_bound > bound:
                bound, proof = clique_bound, CliqueProof(members=best_clique)

        if view.activities <= MAX_ACTIVITIES_FOR_INTERVALS:
            bound, proof = _raise_by_energetic_reasoning(view, bound, proof, ceiling)

    return round_up_to_gcd(view, bound), proof


def _cheap_bound(view: View) -> tuple[int, Proof]:
    """Return the best of the critical path, the energy bounds and the one-machine bound."""
    path = np.array(critical_path(view), np.int64)
    bound = path_value(view, path) or 0
    proof: Proof = PathProof(path=path)

    for resource in range(view.resources):
        energy_bound = energy_value(view, resource)
        if energy_bound > bound:
            bound, proof = energy_bound, EnergyProof(resource=resource)

    # The users of a resource that serves one at a time are a clique that needs no search.
    machine_bound, members = one_machine(view)
    if machine_bound > bound:
        bound, proof = machine_bound, CliqueProof(members=members)
    return bound, proof


def _raise_by_energetic_reasoning(
    view: View, bound: int, proof: Proof, ceiling: int | None
) -> tuple[int, Proof]:
    """Raise a bound by refuting horizons; the step doubles on success and halves on failure."""
    step = 1
    while ceiling is None or bound < ceiling:
        if ceiling is not None:
            step = min(step, ceiling - bound)

        # If no plan ends by bound + step - 1, the makespan is at least bound + step.
        overload = _overloaded_interval(view, horizon=bound + step - 1)
        if overload is not None:
            bound, proof = bound + step, overload
            step *= 2
        elif step > 1:
            step //= 2
        else:
            break
    return bound, proof


def _overloaded_interval(view: View, horizon: int) -> WindowProof | None:
    """Return an interval with too much work if the project ends by `horizon`, or `None`."""
    earliest = heads(view).length
    latest = horizon - tails(view).length

    # Only the earliest and latest starts and ends of activities are tried as boundaries.
    all_begins = np.unique(np.concatenate([earliest, latest, earliest + view.duration]))
    ends = np.unique(np.concatenate([earliest + view.duration, latest + view.duration, latest]))

    for resource, capacity in enumerate(view.capacity.tolist()):
        for end in ends.tolist():
            begins = all_begins[all_begins < end]
            if not len(begins):
                continue

            work = _required_work(view, resource, earliest, latest, begins, end)
            excess = work - capacity * (end - begins)
            if excess.max() > 0:
                begin = int(begins[np.argmax(excess)])
                return WindowProof(resource=resource, horizon=horizon, begin=begin, end=end)
    return None


def _required_work(
    view: View, resource: int, earliest: IntArray, latest: IntArray, begins: IntArray, end: int
) -> IntArray:
    """Return the least work on a resource in [begin, end), for each of the `begins`.

    `earliest` and `latest` have the range of each activity's start. An activity overlaps an
    interval least at one end of that range (Baptiste, Le Pape, Nuijten 2001, section 3.3.2).
    """
    users = np.flatnonzero(view.demand[:, resource] * view.duration)
    duration = view.duration[users]
    begin = begins[:, None]

    # The overlap [begins, users] can exceed neither the activity nor the interval.
    if_earliest = earliest[users] + duration - begin
    if_latest = end - latest[users]
    overlap_at_extremes = np.minimum(if_earliest, if_latest)
    max_overlap = np.minimum(duration, end - begin)
    overlap = np.minimum(overlap_at_extremes, max_overlap)

    work: IntArray = np.maximum(overlap, 0) @ view.demand[users, resource]
    return work
