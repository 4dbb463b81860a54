"""The link loads of one step under a routing plan and under its baseline."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import islice
from typing import cast

import numpy as np

from planner.catalog.problem import resolve
from planner.models.base.arrays import FloatArray
from planner.models.base.measures import Unit
from planner.models.base.performance import Practice
from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluate import busiest_in_step, heaviest_step
from planner.models.flow_splitting.evaluation.loads import Loads
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.evaluation.paths import evaluate_paths
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import MAX_SUBFLOWS, forwarding
from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
from planner.pictures.comparison import baseline_of
from planner.pictures.style import SHARE, sentences, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.baselines import ecmp, ecmp_sampling
from planner.solvers.flow_splitting.baselines.equal_split import best_igp
from planner.solvers.flow_splitting.baselines.hop_by_hop import HashedHops
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time, tune_queue_pairs
from planner.solvers.flow_splitting.baselines.wan import single_path_loads
from planner.solvers.flow_splitting.common.heuristics.construction import random_routes
from planner.solvers.flow_splitting.methods import METHODS
from planner.solvers.headline import joined

MOST_SAMPLES = 15
SAMPLED_SUBFLOWS = 500_000
"""Subflows in all the samples from which a typical one is chosen."""


class Links:
    """The links in one step; arrays are [up or down, leaf, spine, lane] on two tiers, or [link]."""

    def __init__(self, context: EvaluationContext, step: int, loads: Loads | FloatArray) -> None:
        self.context = context
        self.view = context.view
        self.labels = context.labels
        self.step = context.steps[step]
        self.routes: Routes | None = None
        self.load = np.stack([loads.up, loads.down]) if isinstance(loads, Loads) else loads
        if (fabric := self.view.fabric) is None:
            rate = context.network.rate
        elif fabric.is_tiered:
            self.routes = Routes(fabric, self.step.flows)
            rate = np.nan_to_num(self.routes.rate, posinf=0.0)
        else:
            rate = np.stack([fabric.up, fabric.down])
            # `Routes` numbers its placeholder links before the real ones.
            self.load = self.load.ravel()[-rate.size :].reshape(rate.shape)
        self.rate = np.where(rate > 0, rate, np.nan)
        self.time = self.load / self.rate
        self.most = float(np.nanmax(self.time))
        self.nic = nic_time(self.view, self.step)
        self.unit = SHARE if context.unit == "B/s" else self.view.unit
        label = {"s": "busy time", SHARE: "utilisation"}.get(self.unit, "load / capacity")
        self.scale = (label, self.unit)

    def table(self) -> list[dict[str, str]]:
        """Return a row for each of the busiest links."""
        unit = self.context.unit
        rates: Unit = "1" if unit == "1" else LINK_RATE
        order = np.argsort(-(self.time / self.most).round(9), axis=None, kind="stable")
        return [
            {
                "busiest in plan": self._name(link),
                "load": text(self.load.flat[link], rates if unit == "B/s" else unit),
                "capacity": text(self.rate.flat[link], rates),
                self.scale[0]: text(self.time.flat[link], self.unit),
            }
            for link in order[:10].tolist()
            if self.time.flat[link] > 0
        ]

    def _name(self, link: int) -> str:
        if self.routes is not None:
            return " -> ".join(self.labels.link(self.routes, link)[:2])
        if (graph := self.view.network) is not None:
            return " -> ".join(self.labels.ends[int(end[link])] for end in (graph.tail, graph.head))
        down, *at = map(int, np.unravel_index(link, self.load.shape))
        return (self.labels.downlink if down else self.labels.uplink)(*at)


@dataclass(frozen=True, slots=True)
class Routing:
    """The plan or its baseline, as one panel or curve shows it."""

    name: str
    links: Links
    setting: str = ""
    """What is deployed: `16 queue pairs`."""
    is_sample: bool = False


@dataclass(frozen=True, slots=True)
class Comparison:
    """The step that keeps the plan's links busy longest."""

    plan: Routing
    baseline: Routing | None
    bound: float
    """The lower bound on the time of the step."""
    totals: dict[str, str]
    """The answer's time of the whole workload, by the name of the routing."""
    undrawn: str = ""
    """The name of a baseline whose loads are not known."""

    @property
    def routings(self) -> list[Routing]:
        """The baseline, if it is drawn, and then the plan."""
        return [self.baseline, self.plan] if self.baseline else [self.plan]

    @property
    def scope(self) -> str:
        """Sentences on the step and the sample that are drawn, and on a baseline that is not."""
        step = self.plan.links.step
        parts = []
        if len(self.plan.links.view.steps) > 1:
            parts.append(f'the step "{step.label}"')
        if step.repeat > 1:
            parts.append(f"one of {step.repeat:,} equal steps")
        if any(each.is_sample for each in self.routings):
            parts.append("a typical random hash")
        loads = f"Loads are those of {joined(parts)}." if parts else ""
        return sentences(loads, self.undrawn and f"Loads with {self.undrawn} are not drawn.")


def compared_loads(result: Result) -> Comparison | None:
    """Return the loads of a result and of its baseline; `None` if the plan's are undefined."""
    instance = cast("FlowSplitting", instance_of(result))
    plan = cast("FlowPlan", result.plan)
    step, busiest = heaviest_step(instance, plan)
    if busiest.all_loads is None:
        return None
    context = EvaluationContext(instance)
    links = Links(context, step, busiest.all_loads)
    if uses_ecmp(plan):
        # Mean loads would hide the collisions that the baseline's sample shows.
        hashed = next(islice(forwarding(instance.view, plan), step, None))
        links = _typical(
            lambda seed: Links(context, step, hashed.routes.loads(hashed.sample(seed))),
            int(hashed.subflows.sum()),
        )
    practice = baseline_of(result)
    baseline = _baseline(instance, step, practice) if practice else None
    return Comparison(
        plan=Routing("plan", links, _setting(result), is_sample=uses_ecmp(plan)),
        baseline=baseline,
        bound=_step_bound(result, links, step),
        totals=_totals(result, instance),
        undrawn=practice.name if practice and baseline is None else "",
    )


def _setting(result: Result) -> str:
    if result.performance is None:
        return "infeasible"
    is_listed = result.metrics.get("split_flows") is not None and not uses_ecmp(result.plan)
    is_pinned = is_listed and result.method not in ("ecmp", "tables")
    return f"pinned, {result.performance.plan}" if is_pinned else result.performance.plan


def _step_bound(result: Result, links: Links, step: int) -> float:
    if len(links.view.steps) == 1 and result.bound:
        return result.bound / links.step.repeat
    if isinstance(result.certificate, BoundsCertificate):
        return result.certificate.steps[step].value
    return best_simple_proof(links.view, links.step).value


def _totals(result: Result, instance: FlowSplitting) -> dict[str, str]:
    """Return the times of plan and baseline with their start-up, for the titles of panels."""
    if result.performance is None or result.value is None or not ecmp.is_hashed(instance.view):
        return {}
    startup = stated_startup(instance, {**result.metrics, "completion_time": result.value})
    totals = {"plan": format_time(instance, result.value + startup)}
    if (practice := baseline_of(result)) and practice.objective is not None:
        totals[practice.name] = format_time(instance, practice.objective + startup)
    return totals


def _baseline(instance: FlowSplitting, step: int, practice: Practice) -> Routing | None:
    if ecmp.is_hashed(instance.view) and practice.method != "tables":
        return _hashed(instance, step, practice.name)
    context = EvaluationContext(instance)
    loads: Loads | FloatArray | None
    if practice.method is None:
        loads = best_igp(context.network, context.steps[step].flows, single_path_loads).load
    else:
        method = next(each for each in METHODS if each.name == practice.method)
        answer = resolve(method.entry)(instance, Run())
        loads = busiest_in_step(instance, answer.plan, step).all_loads
    return None if loads is None else Routing(practice.name, Links(context, step, loads))


def _hashed(instance: FlowSplitting, step: int, name: str) -> Routing | None:
    """Return a typical sample of tuned ECMP; `None` if there are too many subflows to list."""
    if (tuning := tune_queue_pairs(instance)) is None:
        return None
    context = EvaluationContext(instance.under_nccl)
    per_flow = tuning.count * ecmp.nccl_connections(instance.under_nccl)[step]
    subflows = len(context.steps[step].traffic) * int(np.max(per_flow))
    if subflows > MAX_SUBFLOWS:
        return None
    flows = context.steps[step].flows
    paths = ecmp_sampling.Sampler(
        context.view, context.steps[step], is_weighted=tuning.is_weighted
    ).hashed

    def sample(seed: int) -> Links:
        rng = np.random.default_rng(seed)
        if isinstance(paths, HashedHops):
            plan, _ = paths.draw_plan(per_flow, rng, merge=True)
            loads = evaluate_paths(context, plan, flows, step).busiest.all_loads
            assert loads is not None
        elif isinstance(paths, Routes):
            loads = paths.loads(random_routes(paths, rng, per_flow))
        else:
            routed = ecmp_sampling.draw_plan(replace(paths, subflows=per_flow), rng)
            loads = Routes(context.fabric, flows).loads(routed)
        return Links(context, step, loads)

    setting = "random" if instance.is_infiniband else counted(tuning.count, "queue pair")
    return Routing(name, _typical(sample, subflows), setting, is_sample=True)


def _typical(sample: Callable[[int], Links], subflows: int) -> Links:
    """Return the seeded sample whose busiest link is nearest to the mean of the samples."""
    count = np.clip(SAMPLED_SUBFLOWS // max(subflows, 1), 1, MOST_SAMPLES)
    samples = [sample(seed) for seed in range(count)]
    mean = sum(each.most for each in samples) / len(samples)
    return min(samples, key=lambda each: abs(each.most - mean))
