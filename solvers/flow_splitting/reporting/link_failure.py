"""Monte Carlo estimate of the completion time after the worst failure of one leaf-spine link.

Nothing is replanned: flows that lose their path are hashed onto the remaining ones by ECMP.
`worst_failure` has three steps:

1. Rank the links by an estimate of the harm that their failure does.
2. Sample the time after the failure of each, for as many links as the work limit allows.
3. Sample the worst link again, for an unbiased mean.

A link fails in both directions. It is numbered by its flat index in [leaf, spine, parallel link].
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import PerFlow
from planner.models.flow_splitting.plan import pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.hashing import Forwarding
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.ecmp_sampling import Sampler
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time, tune_queue_pairs

# The limits below are tuning values.
MIN_SAMPLES = 50
MAX_SAMPLES = 2_000
"""Samples per failed link."""
MAX_WORK = 20_000_000
"""Links and subflows that all samples may visit; in a large fabric this limits the links tried."""
_SAMPLER_WORK_FACTOR = 4
"""Converts the work of an ECMP `Sampler` to the unit of `MAX_WORK`."""


def failure_report(
    instance: FlowSplitting, plan: FabricPlan, time: float, *, with_ecmp: bool = True
) -> list[str]:
    """Return sentences with the times of a plan and of tuned ECMP, before and after a failure.

    `time` is the completion time of the plan on the intact fabric.
    """

    def after_failure(subflows: list[PerFlow], *, is_pinned: bool) -> str:
        failed_time, tried = worst_failure(instance.view, plan, subflows, is_pinned=is_pinned)
        text = format_time(instance, failed_time) if np.isfinite(failed_time) else "no path"
        return f"after the worst link failure ({tried:,} tried), {text}"

    def sentence(queue_pairs: int, intact_time: float, *, is_pinned: bool) -> str:
        name = "Plan" if is_pinned else "ECMP"
        setting = f"NCCL_IB_QPS_PER_CONNECTION={queue_pairs}"

        # NCCL opens one or more connections per flow, and each of their queue pairs is hashed.
        subflows = [queue_pairs * connections for connections in nccl_connections(instance)]
        failed = after_failure(subflows, is_pinned=is_pinned)
        return f"{name} with {setting}: {format_time(instance, intact_time)}; {failed}."

    # Tuned ECMP may weight its hash by bandwidth. Failures are sampled with a uniform hash, so the
    # intact time must be that of the unweighted variant, `plain`.
    tuning = tune_queue_pairs(instance)
    if tuning is not None:
        tuning = tuning.plain

    if uses_ecmp(plan):
        lines = ["The plan leaves flows to ECMP, so the job needs the export `nccl-env` too."]
        lines.append(sentence(plan.queue_pairs, time, is_pinned=True))
    else:
        # This plan hashes no flow until a link fails, so its intact time is the same with any
        # number of queue pairs. The time after a failure is given for one, and for the tuned
        # number.
        single = after_failure([1] * len(instance.view.steps), is_pinned=True)
        lines = [f"Plan, one connection per flow: {format_time(instance, time)}; {single}."]
        if tuning is not None:
            lines.append(sentence(tuning.count, time, is_pinned=True))

    if tuning is not None and with_ecmp:
        lines.append(sentence(tuning.count, tuning.time, is_pinned=False))
    return [*lines, "Nothing is replanned. Hashed times are means of samples."]


def worst_failure(
    view: View, plan: FabricPlan, subflows: list[PerFlow], *, is_pinned: bool
) -> tuple[float, int]:
    """Return the mean completion time after the worst failure, and the number of links tried.

    The time is infinite if a failure leaves a flow without a path.

    Parameters
    ----------
    subflows
        For each step of the workload, the number of equal subflows of a hashed flow.
    is_pinned
        Whether switches keep the plan's next hops where they can. If not, all flows are hashed.
    """
    failures = _FailureSampler(view, plan, subflows, is_pinned=is_pinned)
    link_load, hashed_subflows = failures.intact_loads()
    links = _links_by_risk(failures.fabric, link_load)

    # The work limit pays for `total_samples`. These are divided among the riskiest links, which are
    # as many as can get about `MIN_SAMPLES` each.
    total_samples = 1 + MAX_WORK // failures.work_per_sample(hashed_subflows)
    tried = links[: 1 + total_samples // MIN_SAMPLES]
    samples_per_link = min(MAX_SAMPLES, total_samples // len(tried))
    worst = max(tried, key=lambda link: failures.mean_time(link, samples_per_link))

    # The largest of many noisy means is too high, so that link is sampled afresh, with a quarter
    # as many samples as the whole search could afford. The search used sample numbers below
    # `MAX_SAMPLES`, so the new samples are independent of it.
    final_samples = min(MAX_SAMPLES, 1 + total_samples // 4)
    return failures.mean_time(worst, final_samples, first_sample=MAX_SAMPLES), len(tried)


class _FailureSampler:
    """Samples the workload on a fabric with one failed link; see `worst_failure` for arguments."""

    def __init__(
        self, view: View, plan: FabricPlan, subflows: list[PerFlow], *, is_pinned: bool
    ) -> None:
        assert view.fabric is not None
        self.fabric = view.fabric
        self._view = view
        self._subflows = subflows
        self._is_pinned = is_pinned
        self._rng = np.random.default_rng(0)

        self._next_hops = next_hops(view, plan)
        self._routes = Routes(self.fabric)
        listings = list_subflows(view, pinned_part(plan) if uses_ecmp(plan) else plan)
        self._pinned = [listing.routed(self._routes) for listing in listings]
        """The subflows that the plan pins, in each step."""

    def intact_loads(self) -> tuple[FloatArray, int]:
        """Return the plan's mean loads without a failure, and the number of its hashed subflows.

        The loads are summed over all steps, and are by [up or down, leaf, link of the leaf].
        """
        routes = self._routes
        load = np.zeros(len(routes.rate))
        hashed_subflows = 0
        for step, pinned, count in zip(self._view.steps, self._pinned, self._subflows, strict=True):
            # `Forwarding` keeps the pinned paths that work, and hashes every other flow.
            intact = Forwarding(Routes(self.fabric, step.flows), pinned, self._next_hops, count)
            load += step.repeat * intact.mean_loads()
            hashed_subflows += int(intact.subflows.sum())

        # The first two tiers of `Routes` are the uplinks and the downlinks of the leaves.
        leaf_links = load[routes.first[0] : routes.first[2]]
        return leaf_links.reshape(2, self.fabric.leaves, -1), hashed_subflows

    def work_per_sample(self, hashed_subflows: int) -> int:
        """Estimate the links and subflows that one sample of all steps visits."""
        steps = zip(self._view.steps, self._subflows, strict=True)
        if not self._is_pinned:
            sampler_work = sum(Sampler(self._view, step).work(count) for step, count in steps)
            return _SAMPLER_WORK_FACTOR * sampler_work

        work = hashed_subflows
        for step, count in steps:
            flows = len(step.traffic)
            # The flows that lose their path are estimated as those of one leaf.
            displaced_subflows = int(np.max(count)) * flows // self.fabric.leaves
            work += flows + displaced_subflows + self.fabric.up.size
        return work

    def mean_time(self, link: int, samples: int, first_sample: int = 0) -> float:
        """Return the mean completion time without a link; infinite if a flow then has no path.

        The samples of a pinned plan are reproducible by number, and start at `first_sample`.
        """
        fabric = self._without_link(link)
        failed_view = replace(self._view, fabric=fabric)

        total = 0.0
        for step, pinned, count in zip(self._view.steps, self._pinned, self._subflows, strict=True):
            routes = Routes(fabric, step.flows)
            if len(routes.cut_off()):
                return np.inf

            if self._is_pinned:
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
        rate = np.array([self.fabric.up, self.fabric.down])
        rate.reshape(2, -1)[:, link] = 0.0

        # On two tiers, the ECMP sampler expects the working ones of parallel links first.
        if not self._is_pinned and not self.fabric.is_tiered:
            rate = -np.sort(-rate)

        up, down = rate
        return replace(self.fabric, up=up, down=down)


def _links_by_risk(fabric: Fabric, load: FloatArray) -> IntArray:
    """Return the working links, the riskiest first, from load[up or down, leaf, link of the leaf].

    A failure hurts most where the link is busy and its leaf has little capacity left. The risk is
    the time of the link plus that of its leaf without it, in the worse direction.
    """
    rate = np.reshape([fabric.up, fabric.down], load.shape)
    leaf_load = load.sum(axis=2, keepdims=True)
    remaining_rate = rate.sum(axis=2, keepdims=True) - rate
    with np.errstate(divide="ignore", invalid="ignore"):
        up_risk, down_risk = load / rate + leaf_load / remaining_rate

    links = np.argsort(-np.fmax(up_risk, down_risk).ravel(), kind="stable")
    return np.asarray(links[fabric.up.flat[links] > 0])
