"""Equal-cost multi-path routing (ECMP), evaluated by Monte Carlo sampling of the hash.

The plan is the first sample, and the statistics cover all samples. The option `subflows` splits
each flow into equal subflows that are hashed independently (as MP-RDMA does). Fabrics and graphs
with hosts are hashed. On other graphs, every node splits traffic equally over its next hops on
shortest paths. Theta is the time of a step's busiest link: its load divided by its rate.
With the option `weighted`, a leaf hashes in proportion to the link rates of the spines.

Under `routes: per_target_or_ecmp`, the plan instead pins nothing, and its objective is the mean.
"""

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.evaluation import PlanWarning
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, Step, count_of
from planner.models.flow_splitting.plan import MAX_QUEUE_PAIRS, ExplicitPathsPlan, ExplicitPlan
from planner.models.flow_splitting.plans.graph_plans import join_steps
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.baselines.equal_split import best_igp, ecmp_plan
from planner.solvers.flow_splitting.baselines.hop_by_hop import HashedHops
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    cannot_list,
    completion_time,
    is_listable,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics
from planner.solvers.flow_splitting.common.heuristics import construction
from planner.solvers.flow_splitting.common.subflows import explicit_plan, max_link_time, on_paths
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import (
    LeafPairs,
    count_pairs,
    equal_size,
    group_by_pair,
)
from planner.solvers.flow_splitting.common.two_tier.uplinks import Uplinks, find_uplinks

DRAWS = 2_000
"""Draws unless the option `draws` says otherwise."""
MAX_BATCH = 100
"""Most samples between two checks of the time limit."""
MAX_BATCH_WORK = 4_000_000
"""Numbers drawn at a time, which bounds the memory."""
MIN_DRAWS, MAX_SAMPLED_SUBFLOWS = 20, 20_000_000
"""Limits on the default sampling effort on fat-trees, planes and graphs."""
ROUTED_WORK, CALL_WORK = 8, 4_000
"""Work per subflow and per sample on fat-trees, planes and graphs; a subflow on two tiers is 1."""
DENSE_TARGETS = 64
"""Target leaves per leaf from which uplink and downlink loads are practically independent."""
OSPF_NOTE = "Link costs are inverse to the rates, as in OSPF; hop counts give a higher utilisation."


@dataclass(frozen=True, eq=False)
class LeafSpineHash:
    """The equal-cost paths of one step, whose flows each have `subflows` equal subflows."""

    fabric: Fabric
    step: Step
    pairs: LeafPairs
    uplinks: Uplinks
    """The uplinks that each pair can use."""
    subflows: PerFlow
    is_weighted: bool = False

    @functools.cached_property
    def probability(self) -> FloatArray:
        """The probability[kind of pair, uplink] that a subflow takes an uplink."""
        links = self.uplinks
        is_usable = np.arange(links.link.shape[1]) < links.choices[:, None]
        weight = np.zeros(links.link.shape)
        np.put_along_axis(weight, links.link.astype(np.int64), is_usable, axis=1)
        if self.is_weighted:
            weight *= spine_speeds(self.fabric).repeat(self.fabric.lanes)
        return np.asarray(weight / weight.sum(axis=1, keepdims=True))

    @functools.cached_property
    def flow(self) -> IntArray:
        """The flows that leave their leaf, sorted by pair of leaves."""
        return group_by_pair(self.step.flows, self.fabric.leaves)[1]

    @property
    def pair_of(self) -> IntArray:
        """The pair of each flow."""
        return np.repeat(np.arange(len(self.pairs)), self.pairs.count)

    @property
    def is_dense(self) -> bool:
        """Whether subflows are counted per leaf and direction instead of per pair of leaves."""
        return (
            len(self.pairs) >= max(DENSE_TARGETS, 2 * len(self.uplinks.link)) * self.fabric.leaves
        )

    @property
    def work(self) -> int:
        """Random numbers per draw: one per subflow, or fewer if equal subflows are counted."""
        if isinstance(self.subflows, np.ndarray):
            return int(self.subflows[self.flow].sum())
        subflows = int(self.pairs.count.sum()) * self.subflows
        if equal_size(self.step.traffic) is None:
            return subflows
        ends = 2 * self.fabric.leaves * len(self.uplinks.link)
        groups = ends if self.is_dense else len(self.pairs)
        return min(subflows, groups * self.fabric.up[0].size)

    def choose(
        self, pair: IntArray, rng: np.random.Generator
    ) -> tuple[IntArray, IntArray, IntArray]:
        """Return (spine, lane upwards, lane downwards) for one subflow of each given pair."""
        kind = self.uplinks.kind[pair]
        draw = rng.random(len(pair))
        if self.is_weighted:
            # Each kind's probabilities sum to 1, so one search inverts all their distributions.
            entry = np.searchsorted(self.probability.cumsum(), kind + draw, side="right")
            uplink = entry % self.probability.shape[1]
        else:
            uplink = self.uplinks.pick(pair, (draw * self.uplinks.choices[kind]).astype(np.int64))

        spine, up_lane = np.divmod(uplink, self.fabric.lanes)
        if self.fabric.lanes == 1:
            return spine, up_lane, up_lane
        lanes = (self.fabric.down > 0).sum(axis=2)[self.pairs.target[pair], spine]
        return spine, up_lane, (rng.random(len(pair)) * lanes).astype(np.int64)


def spine_speeds(fabric: Fabric) -> FloatArray:
    """Return the rate[spine] of its fastest link; 0 for a spine that is down."""
    return np.asarray(fabric.up.max(axis=(0, 2), initial=0.0))


def can_weight(instance: FlowSplitting) -> bool:
    """Return whether the fabric has two tiers of Ethernet, and spines of different speeds."""
    fabric = instance.view.fabric
    if fabric is None or fabric.is_tiered or instance.is_infiniband:
        return False
    speeds = spine_speeds(fabric)
    return len(np.unique(speeds[speeds > 0])) > 1


def hash_of(fabric: Fabric, step: Step) -> LeafSpineHash:
    """Return the equal-cost paths of a step, with one subflow per flow."""
    pairs = count_pairs(step.traffic, fabric.leaves)
    return LeafSpineHash(
        fabric, step, pairs, find_uplinks(fabric, pairs.source, pairs.target), subflows=1
    )


def draw_plan(hashed: LeafSpineHash, rng: np.random.Generator, *, merge: bool = True) -> Routed:
    """Return one sample; `merge` joins the subflows of a flow that take the same path."""
    fabric = hashed.fabric
    item = np.repeat(np.arange(len(hashed.flow)), count_of(hashed.subflows, hashed.flow))
    spine, up, down = hashed.choose(hashed.pair_of[item], rng)
    shape = (len(hashed.flow), fabric.spines, fabric.lanes, fabric.lanes)
    path = np.ravel_multi_index((item, spine, up, down), shape)
    path, count = np.unique(path, return_counts=True) if merge else (path, np.ones_like(path))
    item, spine, up, down = np.unravel_index(path, shape)
    size = (hashed.step.flows.size / hashed.subflows)[hashed.flow[item]]
    return on_paths(fabric, hashed.flow[item], spine, count * size, up, down)


def draw_times(hashed: LeafSpineHash, draws: int, rng: np.random.Generator) -> FloatArray:
    """Return the highest load over rate of any fabric link in each of `draws` draws."""
    by_count = hashed.work < hashed.pairs.count.sum() * np.min(hashed.subflows)
    return (_draw_counts if by_count else _draw_subflows)(hashed, draws, rng)


def _draw_counts(hashed: LeafSpineHash, draws: int, rng: np.random.Generator) -> FloatArray:
    """Sample how many equal subflows take each link, from multinomial distributions."""
    fabric, pairs, links = hashed.fabric, hashed.pairs, hashed.uplinks
    probability = hashed.probability
    trials = pairs.count * hashed.subflows
    counts = np.zeros((2, draws, fabric.leaves, probability.shape[1]), dtype=np.int64)
    if hashed.is_dense:
        for count, end in zip(counts, (pairs.source, pairs.target), strict=True):
            total = np.zeros((fabric.leaves, len(probability)), dtype=np.int64)
            np.add.at(total, (end, links.kind), trials)
            count += rng.multinomial(total, probability, (draws, *total.shape)).sum(axis=2)
    else:
        by_pair = rng.multinomial(trials, probability[links.kind], size=(draws, len(pairs)))
        for count, end in zip(counts, (pairs.source, pairs.target), strict=True):
            np.add.at(count.swapaxes(0, 1), end, by_pair.swapaxes(0, 1))
    up, down = counts.reshape(2, draws, *fabric.up.shape)
    if fabric.lanes > 1:  # The spine hashes again, over its working links to the target leaf.
        works = fabric.down > 0
        down = rng.multinomial(down.sum(axis=3), works / works.sum(axis=2, keepdims=True).clip(1))
    size = (equal_size(hashed.step.traffic) or 0.0) / hashed.subflows
    return np.maximum(
        _max_link_time(up * size, fabric.up), _max_link_time(down * size, fabric.down)
    )


def _draw_subflows(hashed: LeafSpineHash, draws: int, rng: np.random.Generator) -> FloatArray:
    """Sample the path of every subflow, and return the busiest link's time in each sample."""
    fabric, pairs = hashed.fabric, hashed.pairs
    item = np.tile(
        np.repeat(np.arange(len(hashed.flow)), count_of(hashed.subflows, hashed.flow)), draws
    )
    draw = np.repeat(np.arange(draws), len(item) // draws)
    pair = hashed.pair_of[item]
    spine, up, down = hashed.choose(pair, rng)
    size = (hashed.step.flows.size / hashed.subflows)[hashed.flow[item]]
    times = np.zeros(draws)
    for end, lane, rate in ((pairs.source, up, fabric.up), (pairs.target, down, fabric.down)):
        link = np.ravel_multi_index((draw, end[pair], spine, lane), (draws, *rate.shape))
        np.maximum(times, _max_link_time(sum_by(link, size, draws, *rate.shape), rate), out=times)
    return times


def _max_link_time(load: FloatArray, rate: FloatArray) -> FloatArray:
    """Return the highest load over rate of each draw."""
    time = np.divide(load, rate, out=np.zeros(load.shape), where=rate > 0)
    return np.asarray(time.reshape(len(load), -1).max(axis=1, initial=0.0))


class Sampler:
    """Monte Carlo samples of one step under ECMP, for any number of subflows per flow."""

    def __init__(self, view: View, step: Step, *, is_weighted: bool = False) -> None:
        self.hashed: LeafSpineHash | HashedHops | Routes
        self._flows = len(step.traffic)
        if view.fabric is None:
            assert view.network is not None
            self.hashed = HashedHops(view.network, step.flows)
        elif view.fabric.is_tiered:
            self.hashed = Routes(view.fabric, step.flows)
        else:
            self.hashed = replace(hash_of(view.fabric, step), is_weighted=is_weighted)

    def work(self, subflows: PerFlow) -> int:
        """Return the cost of one sample, in random numbers and links."""
        if isinstance(self.hashed, LeafSpineHash):
            return replace(self.hashed, subflows=subflows).work + self.hashed.fabric.up.size
        return ROUTED_WORK * round(self._flows * float(np.mean(subflows))) + CALL_WORK

    def times(self, subflows: PerFlow, draws: int, rng: np.random.Generator) -> FloatArray:
        """Return the time of the busiest link in each of `draws` samples."""
        hashed = self.hashed
        if isinstance(hashed, LeafSpineHash):
            return draw_times(replace(hashed, subflows=subflows), draws, rng)
        if isinstance(hashed, HashedHops):
            return np.array([hashed.draw_time(subflows, rng) for _ in range(draws)])
        return np.array(
            [hashed.time(construction.random_routes(hashed, rng, subflows)) for _ in range(draws)]
        )


def nccl_connections(instance: FlowSplitting) -> list[PerFlow]:
    """Return, by step, how many separately hashed connections NCCL has at least for each flow."""
    # On InfiniBand, all connections to one target take the same route.
    return [1 if instance.is_infiniband else step.connections for step in instance.view.steps]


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

    Options: `draws`, `subflows` and `queue_pairs` (each at least 1), and `weighted`.
    """
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    view, rng = instance.view, run.rng("ecmp")
    draws = count_option(run, "draws", DRAWS)
    pieces = count_option(run, "subflows", 1)
    is_weighted = _weighted_option(instance, run)
    subflows: list[PerFlow] = [pieces] * len(view.steps)
    if "queue_pairs" in run.options:
        pieces *= count_option(run, "queue_pairs", 1)
        subflows = [pieces * connections for connections in nccl_connections(instance)]
    if (reason := refuses(instance)) is not None:
        raise CapabilityError(reason)
    if (hashed := as_plan(instance, run.options)) is not None:
        answer = hashed_answer(instance, hashed)
        return replace(answer, warnings=(*answer.warnings, *_unused_limit(instance, pieces)))
    if view.network is not None and not is_hashed(view):
        igp = best_igp(view.network, view.steps[0].flows)
        split = ecmp_plan(view.network, view.steps[0].flows, igp.cost)
        notes = (OSPF_NOTE,) if igp.is_ospf else ()
        proofs = simple_proofs(view)
        return answer_for(instance, split, proofs, objective=igp.utilisation, notes=notes)
    samplers = [Sampler(view, step, is_weighted=is_weighted) for step in view.steps]
    steps = list(zip(samplers, subflows, strict=True))
    plan, first_thetas = sample_plan(instance, steps, rng)
    if "draws" not in run.options and (view.fabric is None or view.fabric.is_tiered):
        draws = min(draws, max(MIN_DRAWS, MAX_SAMPLED_SUBFLOWS // (1 + len(plan.size))))
    batch_size = int(
        np.clip(
            MAX_BATCH_WORK // sum(sampler.work(count) for sampler, count in steps), 1, MAX_BATCH
        )
    )
    thetas = np.array([first_thetas])
    while len(thetas) < draws and run.stopping() is None:
        batch = min(batch_size, draws - len(thetas))
        columns = [sampler.times(count, batch, rng) for sampler, count in steps]
        thetas = np.concatenate([thetas, np.column_stack(columns)])
        run.report(f"{len(thetas)} of {draws} samples")
    stopped_by = run.stopping() if len(thetas) < draws else None
    return answer_for(
        instance,
        plan,
        simple_proofs(view),
        objective=completion_time(view, first_thetas),
        statistics=statistics(instance, thetas, run.seed, with_startup=True),
        stopped_by=stopped_by,
        deterministic=stopped_by is None,
        warnings=(*_warnings(instance, run), *_unused_limit(instance, pieces)),
    )


def as_plan(instance: FlowSplitting, options: Mapping[str, Any]) -> ExplicitPlan | None:
    """Return the plan that pins nothing, if the instance allows it and the options fit it."""
    count = count_option(Run(options=options), "queue_pairs", 1)
    most = min(MAX_QUEUE_PAIRS, instance.limits.parts_per_flow or count)
    if not instance.view.may_hash or options.keys() & {"draws", "subflows"} or count > most:
        return None
    if options.get("weighted"):  # Such a plan stands for a uniform hash.
        return None
    plan = all_hashed(instance.view, count)
    return plan if sample_count(instance.view, plan) else None


def _unused_limit(instance: FlowSplitting, pieces: int) -> tuple[PlanWarning, ...]:
    """Return a warning if the instance allows more queue pairs than plain ECMP opens."""
    if pieces > 1 or instance.limits.parts_per_flow in (None, 1):
        return ()
    message = (
        "`limits.parts_per_flow` has no effect: this plan has one queue pair per connection. "
        "The method `ecmp_tuned` opens up to that many where they are faster."
    )
    return (PlanWarning(code="field-unused", field="limits.parts_per_flow", message=message),)


def _warnings(instance: FlowSplitting, run: Run) -> tuple[PlanWarning, ...]:
    if run.options.keys() & {"queue_pairs", "subflows"}:
        return ()
    if all(np.max(connections) == 1 for connections in nccl_connections(instance)):
        return ()
    fix = "give the option `queue_pairs=1`"
    if instance.topology.kind == "leaf_spine":
        fix = f"write `workload.routes: per_target_or_ecmp`, or {fix}"
    message = (
        "Each flow is hashed once, but NCCL opens several connections, which is faster. "
        f"To count them, {fix}."
    )
    return (PlanWarning(code="ecmp-single-connection", field="workload.routes", message=message),)


def count_option(run: Run, name: str, default: int) -> int:
    """Return an option that must be a positive integer; raises `InputError` otherwise."""
    value = run.options.get(name, default)
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        message = f"{value!r} is not a number of {name}"
        raise refuse("option-value", message, "Give an integer of at least 1.", f"options.{name}")
    return value


def _weighted_option(instance: FlowSplitting, run: Run) -> bool:
    """Return the option `weighted`; raises `InputError` where weights are not modelled."""
    value = run.options.get("weighted", False)
    if not isinstance(value, bool):
        message = f"{value!r} is not a truth value"
        raise refuse("option-value", message, "Give `true` or `false`.", "options.weighted")
    if value and not can_weight(instance):
        message = (
            "weights need two tiers of Ethernet without planes, and spines of different speeds"
        )
        raise refuse("option-value", message, "Remove the option.", "options.weighted")
    return value


def sample_plan(
    instance: FlowSplitting, steps: Sequence[tuple[Sampler, PerFlow]], rng: np.random.Generator
) -> tuple[ExplicitPlan | ExplicitPathsPlan, list[float]]:
    """Return one sample as a plan, and the time of the busiest link in each step."""
    view = instance.view
    workload = instance.workload
    # Merged subflows would differ in size, which `equal` forbids, and get a single fair share.
    is_simulated = workload.counts_connections and (workload.jobs or workload.fluid)
    merge = view.splitting != "equal" and not is_simulated
    paths = []
    routed = []
    times = []
    for sampler, subflows in steps:
        hashed = sampler.hashed
        if isinstance(hashed, HashedHops):
            plan, time = hashed.draw_plan(subflows, rng, merge=merge)
            paths.append(plan)
        elif isinstance(hashed, Routes):
            sample = construction.random_routes(hashed, rng, subflows)
            routed.append(construction.merge_subflows(sample) if merge else sample)
            time = hashed.time(routed[-1])
        else:
            routed.append(draw_plan(replace(hashed, subflows=subflows), rng, merge=merge))
            time = max_link_time(hashed.fabric, hashed.step.flows, routed[-1])
        times.append(time)
    drawn = join_steps(paths) if view.fabric is None else explicit_plan(view.fabric, routed)
    if not merge and any(np.max(subflows) > 1 for _, subflows in steps):
        drawn = drawn.model_copy(update={"hashed": True})
    return drawn, times
