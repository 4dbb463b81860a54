"""Monte Carlo estimate of the completion time after the worst failure of one leaf-spine link.

Nothing is replanned: flows that lose their path are hashed onto the remaining ones. Links are
ranked by an estimate of the harm that their failure does, and as many are sampled as the work limit
allows.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import PerFlow
from planner.models.flow_splitting.plan import pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.hashing import Forwarding
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.baselines.ecmp import Sampler, nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time, tune_queue_pairs

MIN_SAMPLES, MAX_SAMPLES = 50, 2_000
"""Samples per failed link."""
MAX_WORK = 20_000_000
"""Links and subflows that all samples may visit; in a large fabric this limits the links tried."""


def failure_report(
    instance: FlowSplitting, plan: FabricPlan, time: float, *, with_ecmp: bool = True
) -> list[str]:
    """Return sentences with the times of a plan and of tuned ECMP, before and after a failure."""

    def after(subflows: list[PerFlow], *, is_pinned: bool) -> str:
        failed, tried = worst_failure(instance.view, plan, subflows, is_pinned=is_pinned)
        text = format_time(instance, failed) if np.isfinite(failed) else "no path"
        return f"after the worst link failure ({tried:,} tried), {text}"

    def line(name: str, count: int, before: float) -> str:
        subflows = [count * connections for connections in nccl_connections(instance)]
        failed = after(subflows, is_pinned=name == "Plan")
        setting = f"NCCL_IB_QPS_PER_CONNECTION={count}"
        return f"{name} with {setting}: {format_time(instance, before)}; {failed}."

    tuning = tune_queue_pairs(instance)
    if tuning is not None:  # The failures are sampled with a uniform hash.
        tuning = tuning.plain
    if uses_ecmp(plan):
        lines = ["The plan leaves flows to ECMP, so the job needs the export `nccl-env` too."]
        lines.append(line("Plan", plan.queue_pairs, time))
    else:
        single = after([1] * len(instance.view.steps), is_pinned=True)
        lines = [f"Plan, one connection per flow: {format_time(instance, time)}; {single}."]
        lines += [line("Plan", tuning.count, time)] if tuning else []
    if tuning and with_ecmp:
        lines.append(line("ECMP", tuning.count, tuning.times[tuning.count].mean))
    return [*lines, "Nothing is replanned. Hashed times are means of samples."]


def worst_failure(
    view: View, plan: FabricPlan, subflows: list[PerFlow], *, is_pinned: bool
) -> tuple[float, int]:
    """Return the mean time after the worst failure (infinite without a path), and the links tried.

    Each flow has subflows[step]. If `is_pinned`, switches keep the plan's next hops where they can.
    """
    assert view.fabric is not None
    fabric, rng, hops = view.fabric, np.random.default_rng(0), next_hops(view, plan)
    routes = Routes(fabric)
    pinned = list_subflows(view, pinned_part(plan) if uses_ecmp(plan) else plan)
    planned = [routed.routed(routes) for routed in pinned]

    def mean_time(link: int, samples: int, first: int = 0) -> float:
        rate, total = np.array([fabric.up, fabric.down]), 0.0
        rate.reshape(2, -1)[:, link] = 0.0
        if not (is_pinned or fabric.is_tiered):  # The sampler expects working links first.
            rate = -np.sort(-rate)
        failed = replace(view, fabric=(damaged := replace(fabric, up=rate[0], down=rate[1])))
        for number, step in enumerate(view.steps):
            if len((surviving := Routes(damaged, step.flows)).cut_off()):
                return np.inf
            count = subflows[number]
            if is_pinned:
                times = Forwarding(surviving, planned[number], hops, count).times(samples, first)
            else:
                times = Sampler(failed, step).times(count, samples, rng)
            total += step.repeat * times.clip(nic_time(view, step) or 0.0).mean()
        return total

    # A failure hurts most where the link is busy and its leaf has little capacity left.
    link_load, hashed = np.zeros(len(routes.rate)), 0
    for step, routed, count in zip(view.steps, planned, subflows, strict=True):
        intact = Forwarding(Routes(fabric, step.flows), routed, hops, count)
        link_load += step.repeat * intact.mean_loads()
        hashed += int(intact.subflows.sum())
    load = link_load[routes.first[0] : routes.first[2]].reshape(2, fabric.leaves, -1)
    rate = np.reshape([fabric.up, fabric.down], load.shape)
    with np.errstate(divide="ignore", invalid="ignore"):
        risk = load / rate + load.sum(2, keepdims=True) / (rate.sum(2, keepdims=True) - rate)
    links = np.argsort(-np.fmax(*risk).ravel(), kind="stable")
    counts = zip(view.steps, subflows, strict=True)
    if is_pinned:  # The flows of one link are hashed, each over all uplinks.
        totals = ((len(step.traffic), int(np.max(n))) for step, n in counts)
        work = sum(n * flows // fabric.leaves + flows for flows, n in totals)
        work += hashed + len(planned) * fabric.up.size
    else:
        work = 4 * sum(Sampler(view, step).work(n) for step, n in counts)
    budget = 1 + MAX_WORK // work
    tried = links[fabric.up.flat[links] > 0][: 1 + budget // MIN_SAMPLES]
    worst = max(tried, key=lambda link: mean_time(link, min(MAX_SAMPLES, budget // len(tried))))
    # The largest of many noisy means is too high, so that link is sampled afresh.
    return mean_time(worst, min(MAX_SAMPLES, 1 + budget // 4), first=MAX_SAMPLES), len(tried)
