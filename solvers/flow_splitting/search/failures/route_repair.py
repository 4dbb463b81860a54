"""Repairs deployed routes per target, so that they are as fast as a plan from scratch.

That plan is the *guide*. Its times give each link a capacity, into which ejection chains fit the
deployed routes. Which groups the guide leaves to ECMP is often arbitrary, so repairs that keep the
deployed choice are sampled too. Of the repairs that are fast enough, the smallest wins.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import StoppedError
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.changes import listed
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_LINK
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.route_table import route_table, table_keys
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts
from planner.solvers.flow_splitting.search.failures.ejection_chains import EjectionChains
from planner.solvers.flow_splitting.search.routes.hashed_remainder import (
    NOISE_FACTOR,
    time_of,
    with_routes,
)
from planner.solvers.flow_splitting.search.routes.partial_pinning import with_balanced_jobs
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

EJECTION_LIMITS = (4, 0, 16, 1) * 8
"""For each restart, how often a group may displace others before it follows the guide."""
MAX_WORK = 3_000
"""Examined groups after which no restart begins."""


def repair_routes(instance: FlowSplitting, fresh: Answer, slowdown: float, run: Run) -> Answer:
    """Return a plan near `run.previous`, as fast as `fresh` or within `slowdown` of the bound."""
    if uses_ecmp(run.previous) and not evaluate(instance, run.previous).violations:
        unchanged = hashed_answer(instance, run.previous)
        if time_of(unchanged) < NOISE_FACTOR * time_of(fresh):
            return replace(unchanged, stopped_by=fresh.stopped_by)

    search = DestinationRoutingSearch(instance.view, run)
    previous, guide = (_routes_of(instance, search, plan) for plan in (run.previous, fresh.plan))
    if previous is None or guide is None:
        note = "Planned from scratch: there are no previous routes for this fabric."
        return replace(fresh, notes=(*fresh.notes, note))
    deployed = _usable(search, previous)

    step_bound = np.array([proof.value for proof in simple_proofs(instance.view)])
    guide_times = (search.pinned_loads(guide) / search.rate[:, None]).max(axis=0)
    capacity = _capacity(search, np.maximum(guide_times, slowdown * step_bound))

    queue_pairs = _queue_pairs(instance, fresh.plan, run.previous)
    repairs = [guide]
    with suppress(StoppedError):
        repairs.append(_follow_guide(search, deployed, guide, capacity))
        if queue_pairs:
            repairs += _greedy_repairs(search, previous, guide, capacity)
            if (guide_times * TIME_SLACK < step_bound).any():
                repairs += _greedy_repairs(search, previous, guide, _capacity(search, guide_times))
    repairs.sort(key=lambda route: np.count_nonzero(route != previous))

    for route in repairs:
        if route is guide:
            break
        if (answer := _answer_if_as_fast(instance, search, route, queue_pairs, fresh)) is not None:
            search.may_move = route != previous
            return with_balanced_jobs(instance, search, answer)
    return replace(fresh, stopped_by=run.stopping() or fresh.stopped_by)


def _queue_pairs(instance: FlowSplitting, fresh: object, previous: object) -> int:
    """Return the queue pairs of a repair that hashes flows; 0 if neither plan chose to hash any."""
    counts = [
        plan.queue_pairs
        for plan in (fresh, previous)
        if instance.view.may_hash and uses_ecmp(plan) and (plan.spine == LEFT_TO_ECMP).any()
    ]
    allowed, _ = usable_counts(instance)
    return min(max(counts, default=0), max(allowed))


def _routes_of(
    instance: FlowSplitting, search: DestinationRoutingSearch, plan: object
) -> IntArray | None:
    """Return the route[group] in a plan's table, or `None` if it has no table."""
    if not isinstance(plan, FabricPlan):
        return None
    table = route_table(instance.view, listed(instance, plan))
    if table is None:
        return None

    keys = table_keys(search.routes)[search.first_flow].tolist()
    return np.array([table.get(key, LEFT_TO_ECMP) for key in keys], dtype=np.int64)


def _usable(search: DestinationRoutingSearch, route: IntArray) -> IntArray:
    """Return route[group] without the routes that are down, or contradict another's next hop."""
    works = (route >= 0) & (search.routes.width(search.first_flow, route.clip(0)) > 0)
    links = search.pinned_links(np.where(works, route, LEFT_TO_ECMP))

    # Only a plan that was made per flow can have conflicts. The first next hop then stays.
    target_and_switch = (
        search.target * (search.switch_of_link.max() + 2) + search.switch_of_link[links]
    )
    _, first, entry = np.unique(target_and_switch.ravel(), return_index=True, return_inverse=True)
    agrees = (links == links.ravel()[first[entry]].reshape(links.shape)).all(axis=0)
    return np.where(works & agrees, route, LEFT_TO_ECMP)


def _capacity(search: DestinationRoutingSearch, times: FloatArray) -> FloatArray:
    """Return the bytes[link, step] that pass within times[step]."""
    # The margin is positive even for the time 0, so that rounding never overloads an empty link.
    margin = (TIME_SLACK - 1) * np.maximum(times, search.bound)
    capacity = np.outer(np.nan_to_num(search.routes.rate, posinf=0.0), times + margin)
    capacity[NO_LINK] = np.inf
    return capacity


def _largest_first(search: DestinationRoutingSearch, groups: IntArray) -> list[int]:
    groups = search.rng.permutation(groups)
    size = search.size[groups] @ search.repeat
    return list(groups[np.argsort(-size, kind="stable")])


def _greedy_repairs(
    search: DestinationRoutingSearch, previous: IntArray, guide: IntArray, capacity: FloatArray
) -> Iterator[IntArray]:
    """Yield routes that hash what does not fit, and pin ever more of the hashed groups."""
    chains = EjectionChains(search, _usable(search, previous), guide, capacity)
    chains.relieve(np.arange(len(capacity)))
    yield chains.route.copy()

    displaced = np.flatnonzero((previous != LEFT_TO_ECMP) & (chains.route == LEFT_TO_ECMP))
    hashed = _busiest_first(search, np.flatnonzero(previous == LEFT_TO_ECMP))
    doubling_batches = np.split(hashed, 2 ** np.arange(len(hashed).bit_length()))
    for groups in (_largest_first(search, displaced), *map(list, doubling_batches)):
        before = chains.route.copy()
        if (guide != LEFT_TO_ECMP).all():
            chains.insert_all(groups, EJECTION_LIMITS[0])
        else:
            for group in groups:
                chains.insert(group)
        if (chains.route != before).any():
            yield chains.route.copy()


def _busiest_first(search: DestinationRoutingSearch, groups: IntArray) -> IntArray:
    """Sort groups by the traffic over the total link rate of the busier of their two leaves."""
    flows, fabric = search.routes.flows, search.routes.fabric
    times = []
    for leaf_of_flow, rates in ((flows.source, fabric.up), (flows.target, fabric.down)):
        leaf = leaf_of_flow[search.first_flow]
        traffic = np.bincount(leaf, search.size @ search.repeat)
        times.append(traffic[leaf[groups]] / rates.sum(axis=(1, 2))[leaf[groups]])
    return groups[np.argsort(-np.maximum(*times), kind="stable")]


def _follow_guide(
    search: DestinationRoutingSearch, deployed: IntArray, guide: IntArray, capacity: FloatArray
) -> IntArray:
    """Return the smallest repair found that pins the same groups as the guide."""
    is_hashed = guide == LEFT_TO_ECMP
    deployed = np.where(is_hashed, LEFT_TO_ECMP, deployed)
    unrouted = np.count_nonzero((deployed == LEFT_TO_ECMP) & ~is_hashed)

    # A link that hashed traffic may take gets no more pinned load than in the guide.
    shared = np.unique(search.routes.every(search.first_flow[is_hashed]))
    capacity = capacity.copy()
    capacity[shared] = search.pinned_loads(guide)[shared] + (TIME_SLACK - 1) * capacity[shared]

    best = guide
    work = 0
    for max_ejections in EJECTION_LIMITS:
        chains = EjectionChains(search, deployed, guide, capacity)
        chains.relieve(np.arange(len(capacity)))
        displaced = np.flatnonzero((chains.route == LEFT_TO_ECMP) & ~is_hashed)
        chains.insert_all(_largest_first(search, displaced), max_ejections)
        chains.restore()

        best = min(best, chains.route, key=lambda route: np.count_nonzero(route != deployed))
        work += chains.work
        if np.count_nonzero(best != deployed) == unrouted or work > MAX_WORK:
            break
    return best


def _answer_if_as_fast(
    instance: FlowSplitting,
    search: DestinationRoutingSearch,
    route: IntArray,
    queue_pairs: int,
    fresh: Answer,
) -> Answer | None:
    """Return the answer with route[group], unless hashing makes it measurably slower."""
    if (route != LEFT_TO_ECMP).all():  # Such routes are fast enough, since they fit.
        search.restart_from(route)
        answer = search.answer()
    else:
        route_of_row = route[search.group_of_flow[search.routes.flows_to_route]]
        plan = with_routes(all_hashed(instance.view, queue_pairs), search.routes, route_of_row)
        if search.run.stopping() or not sample_count(instance.view, plan):
            return None
        answer = hashed_answer(instance, plan)
        if time_of(answer) > NOISE_FACTOR * time_of(fresh):
            return None

    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        statistics=answer.statistics,
    )
