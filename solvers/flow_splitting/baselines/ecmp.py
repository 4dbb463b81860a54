"""ECMP: a hash of its header decides the path of every flow.

On fabrics the hash is drawn many times; the plan is the first draw, and the statistics
say what to expect. The option `subflows` cuts every flow into equal sub-flows that are hashed by
themselves (as MP-RDMA does). Graphs with hosts are hashed too, switch by switch. On other graphs
traffic splits equally over the shortest paths, counted in hops, at every node.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.graph_plans import join_steps
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import AggregatedArcsPlan
from planner.models.flow_splitting.proofs.metric import distances
from planner.models.flow_splitting.routes import Routes
from planner.models.flow_splitting.timing import nic_time
from planner.models.flow_splitting.traffic import Flows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric
from planner.solvers.contract import Answer, Run, Spread, StopReason
from planner.solvers.flow_splitting.answer import (
    answer_for,
    cannot_list,
    completion_time,
    is_listable,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.baselines.hop_by_hop import HashedHops
from planner.solvers.flow_splitting.explicit import StepParts, busiest_time, explicit_plan, listed
from planner.solvers.flow_splitting.pairs import Pairs, group_by_pair
from planner.solvers.flow_splitting.routed import moves
from planner.solvers.flow_splitting.routed.plans import plan_of
from planner.solvers.flow_splitting.uplinks import Uplinks, find_uplinks

DRAWS = 2_000
"""Draws unless the option `draws` says otherwise."""
BATCH = 100
"""Draws between two looks at the clock at most; fewer where a draw takes long."""
CHUNK = 4_000_000
"""Numbers drawn at a time, which bounds the memory."""


@dataclass(frozen=True, eq=False)
class Hash:
    """The links that the hash of one step chooses from."""

    fabric: Fabric
    pairs: Pairs
    flow: IntArray
    """The flows that leave their leaf, pair after pair."""
    size: FloatArray
    """Size of each sub-flow of those flows."""
    subflows: int
    uplinks: Uplinks
    """The uplinks that each pair can use."""
    down_choices: IntArray
    """Number of links[leaf, spine] from the spine to the leaf; the first lanes are up."""

    @property
    def pair_of(self) -> IntArray:
        """The pair of each flow."""
        return np.repeat(np.arange(len(self.pairs)), self.pairs.count)

    @functools.cached_property
    def by_count(self) -> bool:
        """Whether it is quicker to draw the counts of every spine: few pairs, equal flows."""
        equal = len(self.size) == 0 or bool((self.size == self.size[0]).all())
        counts = len(self.pairs) * self.fabric.spines
        return equal and self.fabric.lanes == 1 and counts < len(self.flow) * self.subflows

    @property
    def at_once(self) -> int:
        """How many draws can be made at a time."""
        counts, subflows = len(self.pairs) * self.fabric.spines, len(self.flow) * self.subflows
        return max(1, CHUNK // max(1, counts if self.by_count else subflows))

    def choose(
        self, pair: IntArray, rng: np.random.Generator
    ) -> tuple[IntArray, IntArray, IntArray]:
        """Return (spine, lane upwards, lane downwards) for one sub-flow of each given pair."""
        choices = self.uplinks.choices[self.uplinks.kind[pair]]
        choice = (rng.random(len(pair)) * choices).astype(np.int64)
        spine, up_lane = np.divmod(self.uplinks.pick(pair, choice), self.fabric.lanes)
        if self.fabric.lanes == 1:
            return spine, up_lane, up_lane
        lanes = self.down_choices[self.pairs.target[pair], spine]
        return spine, up_lane, (rng.random(len(pair)) * lanes).astype(np.int64)


def hash_of(fabric: Fabric, flows: Flows, subflows: int) -> Hash:
    """Return what a hash chooses from when every flow is cut into `subflows` equal sub-flows."""
    pairs, flow = group_by_pair(flows, fabric.leaves)
    return Hash(
        fabric=fabric,
        pairs=pairs,
        flow=flow,
        size=flows.size[flow] / subflows,
        subflows=subflows,
        uplinks=find_uplinks(fabric, pairs.source, pairs.target),
        down_choices=(fabric.down > 0).sum(axis=2),
    )


def draw_plan(hashed: Hash, rng: np.random.Generator) -> StepParts:
    """Return one draw as parts; sub-flows of a flow that meet on a path are one part."""
    fabric = hashed.fabric
    item = np.repeat(np.arange(len(hashed.flow)), hashed.subflows)
    spine, up, down = hashed.choose(hashed.pair_of[item], rng)
    shape = (len(hashed.flow), fabric.spines, fabric.lanes, fabric.lanes)
    path = np.ravel_multi_index((item, spine, up, down), shape)
    path, count = np.unique(path, return_counts=True)
    item, spine, up, down = np.unravel_index(path, shape)
    return StepParts(hashed.flow[item], spine, count * hashed.size[item], up, down)


def draw_times(hashed: Hash, draws: int, rng: np.random.Generator) -> FloatArray:
    """Return the highest load over rate of any fabric link in each of `draws` draws."""
    chunk, draw = hashed.at_once, _draw_counts if hashed.by_count else _draw_each
    times = [draw(hashed, min(chunk, draws - start), rng) for start in range(0, draws, chunk)]
    return np.concatenate(times)


def _draw_counts(hashed: Hash, draws: int, rng: np.random.Generator) -> FloatArray:
    fabric, pairs = hashed.fabric, hashed.pairs
    links = hashed.uplinks
    chance = np.zeros(links.link.shape)
    usable = np.arange(fabric.spines) < links.choices[:, None]
    np.put_along_axis(chance, links.link.astype(np.int64), usable / links.choices[:, None], axis=1)
    tries = pairs.count * hashed.subflows
    counts = rng.multinomial(tries, chance[links.kind], size=(draws, len(pairs)))
    times = np.zeros(draws)
    for end, rate in ((pairs.source, fabric.up_total), (pairs.target, fabric.down_total)):
        order = np.argsort(end, kind="stable")
        leaf, first = np.unique(end[order], return_index=True)
        load = np.add.reduceat(counts[:, order], first, axis=1) * hashed.size[0]
        np.maximum(times, _highest(load, rate[leaf]), out=times)
    return times


def _draw_each(hashed: Hash, draws: int, rng: np.random.Generator) -> FloatArray:
    fabric, pairs = hashed.fabric, hashed.pairs
    item = np.tile(np.repeat(np.arange(len(hashed.flow)), hashed.subflows), draws)
    draw = np.repeat(np.arange(draws), len(item) // draws)
    pair = hashed.pair_of[item]
    spine, up, down = hashed.choose(pair, rng)
    times = np.zeros(draws)
    for end, lane, rate in ((pairs.source, up, fabric.up), (pairs.target, down, fabric.down)):
        leaf, place = np.unique(end, return_inverse=True)
        shape = (draws, len(leaf), fabric.spines, fabric.lanes)
        link = np.ravel_multi_index((draw, place[pair], spine, lane), shape)
        load = sum_by(link, hashed.size[item], *shape)
        np.maximum(times, _highest(load, rate[leaf]), out=times)
    return times


def _highest(load: FloatArray, rate: FloatArray) -> FloatArray:
    """Return the highest load over rate of each draw."""
    time = np.divide(load, rate, out=np.zeros(load.shape), where=rate > 0)
    return np.asarray(time.reshape(len(load), -1).max(axis=1, initial=0.0))


def is_hashed(view: View) -> bool:
    """Return whether ECMP hashes single flows; otherwise they are aggregates that split evenly."""
    return view.objective == "completion_time"


def refuses(instance: FlowSplitting) -> str | None:
    """Return why flows cannot be hashed one by one, or `None`."""
    if instance.view.network is None:
        return cannot_list(instance)
    if is_hashed(instance.view):
        return None if all(map(is_listable, instance.view.steps)) else "there are too many flows"
    if instance.view.splitting == "free":
        return None
    return f"on graphs every node splits traffic, and splitting is `{instance.view.splitting}`"


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the first draw with statistics over all draws, or the equal split of aggregates.

    Options: `draws` (at least 1) and `subflows` (at least 1).
    """
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    draws, subflows = whole_option(run, "draws", DRAWS), whole_option(run, "subflows", 1)
    if (reason := refuses(instance)) is not None:
        raise CapabilityError(reason)
    if not is_hashed(instance.view):
        return _on_graph(instance)
    if instance.view.fabric is None:
        return _on_hosts(instance, run, draws, subflows)
    draw = _on_tiers if instance.view.fabric.is_tiered else _on_fabric
    return draw(instance, instance.view.fabric, run, draws, subflows)


def whole_option(run: Run, name: str, default: int) -> int:
    """Return an option that counts something; raises `InputError` for any other value."""
    value = run.options.get(name, default)
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        message = f"{value!r} is not a number of {name}"
        raise refuse("option-value", message, "Give an integer of at least 1.", f"options.{name}")
    return value


def _on_graph(instance: FlowSplitting) -> Answer:
    view = instance.view
    assert view.network is not None
    plan, utilisation = hop_count_plan(view.network, view.steps[0].flows)
    return answer_for(instance, plan, simple_proofs(view), objective=utilisation)


def _on_hosts(instance: FlowSplitting, run: Run, draws: int, subflows: int) -> Answer:
    view, rng = instance.view, run.rng("ecmp")
    assert view.network is not None
    steps = [HashedHops(view.network, step.flows, subflows) for step in view.steps]
    plans, times = zip(*(step.draw_plan(rng) for step in steps), strict=True)
    plan, objective = join_steps(plans), completion_time(view, times)
    answer = answer_for(instance, plan, simple_proofs(view), objective=objective)
    return _with_statistics(
        instance, answer, run, draws, times, lambda: [step.draw_time(rng) for step in steps]
    )


def _on_fabric(
    instance: FlowSplitting, fabric: Fabric, run: Run, draws: int, subflows: int
) -> Answer:
    view, rng = instance.view, run.rng("ecmp")
    all_flows = [listed(step) for step in view.steps]
    hashes = [hash_of(fabric, flows, subflows) for flows in all_flows]
    steps = [draw_plan(hashed, rng) for hashed in hashes]
    first = [
        busiest_time(fabric, flows, parts) for flows, parts in zip(all_flows, steps, strict=True)
    ]
    thetas, stopped_by = _more_draws(np.array([first]), hashes, draws, run, rng)
    objective = completion_time(view, first)
    return answer_for(
        instance,
        explicit_plan(fabric, steps),
        simple_proofs(view),
        objective=objective,
        statistics=_statistics(instance, thetas, run.seed),
        stopped_by=stopped_by,
        deterministic=stopped_by is None,
    )


def _on_tiers(
    instance: FlowSplitting, fabric: Fabric, run: Run, draws: int, subflows: int
) -> Answer:
    """Hash over fat-trees and planes: every path that works is as likely as any other."""
    view, rng = instance.view, run.rng("ecmp")
    steps = [Routes(fabric, step.flows) for step in view.steps]

    first = [moves.joined(moves.draw(routes, rng, subflows)) for routes in steps]
    times = [routes.time(parts) for routes, parts in zip(steps, first, strict=True)]
    objective = completion_time(view, times)
    answer = answer_for(
        instance, plan_of(steps[0], first), simple_proofs(view), objective=objective
    )

    def draw() -> list[float]:
        return [routes.time(moves.draw(routes, rng, subflows)) for routes in steps]

    return _with_statistics(instance, answer, run, draws, times, draw)


def _with_statistics(
    instance: FlowSplitting,
    answer: Answer,
    run: Run,
    draws: int,
    first: Sequence[float],
    draw: Callable[[], Sequence[float]],
) -> Answer:
    """Add statistics to the answer of a `first` sample; a sample is the link time of each step."""
    if "draws" not in run.options:
        parts = len(getattr(answer.plan, "size", ()))
        draws = min(draws, max(20, 5 * CHUNK // (1 + parts)))
    thetas = [first]
    while len(thetas) < draws and run.stopping() is None:
        thetas.append(draw())
    stopped_by = run.stopping() if len(thetas) < draws else None
    statistics = _statistics(instance, np.array(thetas), run.seed)
    return replace(answer, statistics=statistics, stopped_by=stopped_by)


def _more_draws(
    thetas: FloatArray, hashes: list[Hash], draws: int, run: Run, rng: np.random.Generator
) -> tuple[FloatArray, StopReason | None]:
    """Return theta[draw, step] of all draws, and what stopped them early."""
    most = min(BATCH, *(hashed.at_once for hashed in hashes))
    while len(thetas) < draws:
        if (reason := run.stopping()) is not None:
            return thetas, reason
        batch = min(most, draws - len(thetas))
        columns = [draw_times(hashed, batch, rng) for hashed in hashes]
        thetas = np.concatenate([thetas, np.column_stack(columns)])
        run.report(f"{len(thetas)} of {draws} samples")
    return thetas, None


def _statistics(instance: FlowSplitting, thetas: FloatArray, seed: int) -> dict[str, Spread]:
    """Return the spread of the completion time and, where NICs have a rate, of the load ratio."""
    view = instance.view
    repeat = np.array([step.repeat for step in view.steps], dtype=np.float64)
    nic = np.array([nic_time(view, step) or 0.0 for step in view.steps])
    spreads = {"completion_time": _spread(np.maximum(thetas, nic) @ repeat, seed)}
    if (nic @ repeat) > 0:
        spreads["load_ratio"] = _spread(thetas @ repeat / (nic @ repeat), seed)
    return spreads


def _spread(values: FloatArray, seed: int) -> Spread:
    low, high = np.quantile(values, [0.05, 0.95])
    deviation = float(values.std(ddof=1)) if len(values) > 1 else 0.0
    return Spread(
        mean=float(values.mean()),
        p5=float(low),
        p95=float(high),
        stderr=deviation / len(values) ** 0.5,
        draws=len(values),
        seed=seed,
    )


def hop_count_plan(network: ArcNetwork, flows: Flows) -> tuple[AggregatedArcsPlan, float]:
    """Return the traffic of each source on each arc and the highest arc utilisation.

    Parallel arcs are separate next hops. Every target is reachable.
    """
    hops = distances(network, np.arange(network.nodes), np.ones(len(network.rate)))
    amount = np.zeros((len(network.rate), network.nodes))
    for target in np.unique(flows.target[flows.crosses]).tolist():
        to_target = flows.crosses[flows.target[flows.crosses] == target]
        _add_target(network, hops[:, target], flows, to_target, amount)
    arc, source = np.nonzero(amount)
    plan = AggregatedArcsPlan(source=source, arc=arc, size=amount[arc, source])
    load = amount.sum(axis=1)
    return plan, float((load / network.rate).max(initial=0.0))


def _add_target(
    network: ArcNetwork, hops: FloatArray, flows: Flows, flow: IntArray, amount: FloatArray
) -> None:
    """Add the traffic to one target, `hops` away from each node, to `amount[arc, source]`."""
    sources, column = np.unique(flows.source[flow], return_inverse=True)
    waiting = np.zeros((network.nodes, len(sources)))
    np.add.at(waiting, (flows.source[flow], column), flows.size[flow])
    is_next = hops[network.tail] == hops[network.head] + 1
    choices = np.bincount(network.tail[is_next], minlength=network.nodes)
    for distance in range(int(hops[sources].max()), 0, -1):
        arc = np.flatnonzero(is_next & (hops[network.tail] == distance))
        tail = network.tail[arc]
        share = waiting[tail] / choices[tail, None]
        np.add.at(waiting, network.head[arc], share)
        amount[arc[:, None], sources] += share
