"""Monte Carlo estimate of the completion time after the worst failure of one link.

Nothing is replanned: flows that lose their path are hashed onto the remaining ones by ECMP.
`worst_failure` has three steps:

1. Rank the links by an estimate of the harm that their failure does.
2. Sample the time after the failure of each, for as many links as the work limit allows.
3. Sample the worst link again, for an unbiased mean.

A link fails in both directions. It joins two switches, and has the number that `Routes` gives to
its upward direction.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import CORE_UP, LEAF_UP, Routes
from planner.models.flow_splitting.network.traffic import PerFlow
from planner.models.flow_splitting.plan import pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.ecmp_sampling import Sampler
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.reporting.ecmp_comparison import tuning_for

MIN_SAMPLES = 50
MAX_SAMPLES = 2_000
"""Samples per failed link."""
MAX_WORK = 20_000_000
"""Links and subflows that all samples may visit; in a large fabric this limits the links tried."""
_SAMPLER_WORK_FACTOR = 4
"""Converts the work of an ECMP `Sampler` to the unit of `MAX_WORK`."""


def failure_report(
    instance: FlowSplitting,
    plan: FabricPlan,
    time: float,
    startup: float,
    *,
    with_ecmp: bool = True,
) -> list[str]:
    """Return sentences with the times of a plan and of tuned ECMP, before and after a failure.

    `time` is the plan's transfer time on the intact fabric, and `startup` is added to every time.
    """
    quantity = "total time" if startup else "transfer time"

    def sentence(name: str, queue_pairs: int | None, intact: float) -> str:
        setting = "one connection per flow"
        counts: list[PerFlow] = [1] * len(instance.view.steps)
        if queue_pairs is not None:
            # NCCL opens one or more connections per flow, and each of their queue pairs is hashed.
            setting = f"NCCL_IB_QPS_PER_CONNECTION={queue_pairs}"
            counts = [queue_pairs * connections for connections in nccl_connections(instance)]

        failed, tried = worst_failure(instance.view, plan, counts, follows_plan=name == "Plan")
        after = format_time(instance, failed + startup) if np.isfinite(failed) else "no path"
        if instance.workload.jobs and np.isfinite(failed):  # Failures are timed without a replay.
            after = f"at least {after}"
        return (
            f"{name}, {quantity} with {setting}: {format_time(instance, intact + startup)}; "
            f"after the worst link failure ({tried:,} tried), {after}."
        )

    # Tuning chooses a `count` of queue pairs for ECMP, and gives its `time`. It returns `None` if
    # flows are not hashed, or are too many.
    tuning = tuning_for(instance, plan)

    # Tuned ECMP may weight its hash by bandwidth. Failures are sampled with a uniform hash, so the
    # intact time must be that of the unweighted variant, `plain`.
    ecmp = None if tuning is None else tuning.plain

    if uses_ecmp(plan):
        lines = ["The plan leaves flows to ECMP, so the job needs the export `nccl-env` too."]
        lines.append(sentence("Plan", plan.queue_pairs, time))
    else:
        # This plan hashes no flow until a link fails, so `time` holds for any number of queue
        # pairs. The time after a failure is given for one, and for the number that suits ECMP.
        lines = [sentence("Plan", None, time)]
        if ecmp is not None:
            lines.append(sentence("Plan", ecmp.count, time))

    if ecmp is not None and with_ecmp:
        lines.append(sentence("ECMP", ecmp.count, ecmp.time))
    return [*lines, "Nothing is replanned. Hashed times are means of samples."]


def worst_failure(
    view: View, plan: FabricPlan, subflow_counts: list[PerFlow], *, follows_plan: bool
) -> tuple[float, int]:
    """Return the mean completion time after the worst failure, and the number of links tried.

    The time is infinite if a failure leaves a flow without a path.

    Parameters
    ----------
    subflow_counts
        For each step of the workload, the number of equal subflows of a hashed flow: one number
        for all flows, or an array by flow.
    follows_plan
        Whether switches keep the plan's next hops where they can. If not, all flows are hashed.
    """
    failures = _FailureSampler(view, plan, subflow_counts, follows_plan=follows_plan)
    link_load, hashed_subflows = failures.intact_loads()
    tiers = [LEAF_UP] if failures.fabric.core is None else [LEAF_UP, CORE_UP]
    by_tier = [_links_by_risk(failures.routes, link_load, tier) for tier in tiers]

    # The tiers take turns, since the estimate compares only links of one tier well.
    tier_of_link = np.repeat(tiers, [len(links) for links in by_tier])
    links = np.concatenate(by_tier)[np.argsort(rank_by(tier_of_link), kind="stable")]

    # The work limit pays for `total_samples`. These are divided among the riskiest links, which are
    # as many as can get about `MIN_SAMPLES` each.
    total_samples = 1 + MAX_WORK // failures.work_per_sample(hashed_subflows)
    tried = links[: max(len(tiers), 1 + total_samples // MIN_SAMPLES)]
    samples_per_link = min(MAX_SAMPLES, max(1, total_samples // len(tried)))
    worst = max(tried, key=lambda link: failures.mean_time(link, samples_per_link))

    # The largest of many noisy means is too high, so that link is sampled afresh, with a quarter
    # as many samples as the whole search could afford. The search used sample numbers below
    # `MAX_SAMPLES`, so the new samples are independent of it.
    final_samples = min(MAX_SAMPLES, 1 + total_samples // 4)
    return failures.mean_time(worst, final_samples, first_sample=MAX_SAMPLES), len(tried)


class _FailureSampler:
    """Samples the workload on a fabric with one failed link; see `worst_failure` for arguments."""

    def __init__(
        self, view: View, plan: FabricPlan, subflow_counts: list[PerFlow], *, follows_plan: bool
    ) -> None:
        assert view.fabric is not None
        self.fabric = view.fabric
        self._view = view
        self._counts = subflow_counts
        self._follows_plan = follows_plan
        self._rng = np.random.default_rng(0)

        self._next_hops = next_hops(view, plan)
        self.routes = Routes(self.fabric)
        listings = list_subflows(view, pinned_part(plan) if uses_ecmp(plan) else plan)
        self._pinned = [listing.routed(self.routes) for listing in listings]
        """For each step, the subflows to which the plan gives a fixed path."""

    def intact_loads(self) -> tuple[FloatArray, int]:
        """Return the plan's mean loads without a failure, and the number of its hashed subflows.

        The loads are summed over all steps, and are by link.
        """
        load = np.zeros(len(self.routes.rate))
        hashed_subflows = 0
        for step, pinned, count in zip(self._view.steps, self._pinned, self._counts, strict=True):
            # `Forwarding` keeps the pinned paths that work, and hashes every other flow.
            intact = Forwarding(Routes(self.fabric, step.flows), pinned, self._next_hops, count)
            load += step.repeat * intact.mean_loads()
            hashed_subflows += int(intact.subflows.sum())
        return load, hashed_subflows

    def work_per_sample(self, hashed_subflows: int) -> int:
        """Estimate the links and subflows that one sample of all steps visits."""
        steps = zip(self._view.steps, self._counts, strict=True)
        if not self._follows_plan:
            sampler_work = sum(Sampler(self._view, step).work(count) for step, count in steps)
            return _SAMPLER_WORK_FACTOR * sampler_work

        work = hashed_subflows
        for step, count in steps:
            flows = len(step.traffic)
            # The flows that lose their path are estimated as those of one leaf.
            displaced_subflows = int(np.max(count)) * flows // self.fabric.leaves
            work += flows + displaced_subflows + self.fabric.up.size
        # Core switches double the links of a path.
        return (
            work
            if self.fabric.core is None
            else 2 * (work + len(self._counts) * self.fabric.core.size)
        )

    def mean_time(self, link: int, samples: int, first_sample: int = 0) -> float:
        """Return the mean completion time without a link; infinite if a flow then has no path.

        If switches follow the plan, samples are reproducible by number, from `first_sample` on.
        """
        fabric = self._without_link(link)
        failed_view = replace(self._view, fabric=fabric)

        total = 0.0
        for step, pinned, count in zip(self._view.steps, self._pinned, self._counts, strict=True):
            routes = Routes(fabric, step.flows)
            flows_without_path = routes.cut_off()
            if len(flows_without_path):
                return np.inf

            if self._follows_plan:
                forwarding = Forwarding(routes, pinned, self._next_hops, count)
                link_times = forwarding.times(samples, first_sample)
            else:
                link_times = Sampler(failed_view, step).times(count, samples, self._rng)

            # No sample finishes before the NICs do.
            step_times = link_times.clip(min=nic_time(self._view, step) or 0.0)
            total += step.repeat * step_times.mean()
        return total

    def _without_link(self, link: int) -> Fabric:
        """Return the fabric in which a link is down in both directions."""
        tier_start = self.routes.tier_start
        if self.fabric.core is not None and link >= tier_start[CORE_UP]:
            core = self.fabric.core.copy()
            core.flat[link - tier_start[CORE_UP]] = 0.0
            return replace(self.fabric, core=core)

        rate = np.array([self.fabric.up, self.fabric.down])
        leaf, spine, parallel_link = np.unravel_index(link - tier_start[LEAF_UP], rate[0].shape)
        rate[:, leaf, spine, parallel_link] = 0.0

        # On a plain leaf-spine fabric, the ECMP `Sampler` expects the working lanes to come first.
        if not self._follows_plan and not self.fabric.has_cores_or_planes:
            rate = -np.sort(-rate)  # Descending, along the axis of the parallel links.

        up, down = rate
        return replace(self.fabric, up=up, down=down)


def _links_by_risk(routes: Routes, link_load: FloatArray, tier: int) -> IntArray:
    """Return the working links of an upward tier, the riskiest first.

    A failure hurts most where the link is busy and its *end*, a leaf or a pod, has little capacity
    left. The risk is the time of the link plus that of its end without it, in the worse direction.
    """
    both_directions = slice(routes.tier_start[tier], routes.tier_start[tier + 2])
    shape = (2, len(routes.tiers[tier]), -1)  # [up or down, end, link of the end]
    load = link_load[both_directions].reshape(shape)
    rate = routes.rate[both_directions].reshape(shape)

    end_load = load.sum(axis=2, keepdims=True)
    remaining_rate = rate.sum(axis=2, keepdims=True) - rate
    with np.errstate(divide="ignore", invalid="ignore"):
        link_time = load / rate
        end_time_without_link = end_load / remaining_rate
        up_risk, down_risk = link_time + end_time_without_link
    risk = np.fmax(up_risk, down_risk).ravel()

    links = routes.tier_start[tier] + np.argsort(-risk, kind="stable")
    return np.asarray(links[routes.rate[links] > 0])
