"""ECMP with a tuned `NCCL_IB_QPS_PER_CONNECTION`: Monte Carlo over the usual counts.

Each queue pair of a connection is hashed independently, so more of them balance the links better.
`tune_queue_pairs` samples the completion time for each count from 1 to 16, and chooses the smallest
count that ties with the best mean, within the 1 % that sampling may err. Concurrent jobs are
replayed with the largest count instead, which is halved for as long as no job suffers.

Where paths differ in speed, ECMP is also tried with weights by link bandwidth. A *draw* is one
random outcome of the hash, and a `Spread` has the mean and the standard error of a time over the
draws.
"""

from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.evaluation.job_groups import job_groups
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.plans.hashing import MIN_SAMPLES, SAMPLING_WORK, sample_count
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.leaf_spine import FailedLink, LeafSpine
from planner.models.topologies.fabrics.unused import link_groups
from planner.solvers.contract import Run, Spread
from planner.solvers.flow_splitting.baselines import ecmp, ecmp_sampling
from planner.solvers.flow_splitting.baselines.ecmp_jobs import (
    Hashing,
    ecmp_job_times,
    ecmp_replay,
    last_job_spread,
)
from planner.solvers.flow_splitting.common.answer import is_infeasible
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics
from planner.solvers.flow_splitting.common.queue_pairs import (
    job_startups,
    usable_counts,
)

NEGLIGIBLE_RATIO = 1.05
"""Ratio of two times up to which the simpler setting is preferred."""

# Work is measured by `Sampler.work`, in random numbers.
USUAL_WORK = 600_000
"""Sampling work for one count of queue pairs."""
EXTENDED_WORK = 3 * USUAL_WORK
"""Work that one count may take in order to reach `FEW_SAMPLES`."""
FEW_SAMPLES = 20
"""If `USUAL_WORK` pays for fewer draws than this, more work is spent."""
MAX_WORK = 25_000_000
"""Work for all counts together; larger counts are then left out."""
MAX_ERROR = 0.01
"""Relative standard error above which a mean counts as noisy."""
MAX_NEXT_HOPS = 50_000_000
"""Nodes times arcs of a graph, over all steps, up to which its next hops are listed."""


@dataclass(frozen=True, slots=True)
class Tuning:
    """Completion times under ECMP, and the count of queue pairs to use."""

    times: dict[int, Spread]
    """By queue pairs per connection."""
    count: int
    """The smallest count within 1 % of the best mean, that slows no job."""
    limit: str
    """Why larger counts were not tried. It is empty if all were, and on InfiniBand, where all queue
    pairs to one target take the same route."""
    job_times: FloatArray | None = None
    """Time[job] with `count` queue pairs, where there are jobs."""
    unweighted: "Tuning | None" = None
    """Plain ECMP, if these are the times of weighted ECMP."""

    @property
    def is_weighted(self) -> bool:
        """Whether the hash is weighted by link bandwidth."""
        return self.unweighted is not None

    @property
    def plain(self) -> "Tuning":
        """The times without weights."""
        return self.unweighted or self

    @property
    def time(self) -> float:
        """The mean completion time with `count` queue pairs."""
        return self.times[self.count].mean

    @property
    def scheme(self) -> str:
        """The kind of ECMP, as it stands in a sentence."""
        return "bandwidth-weighted ECMP" if self.is_weighted else "ECMP"


@cached_per_view
def tune_queue_pairs(instance: FlowSplitting) -> Tuning | None:
    """Return ECMP's times by count, or `None` where flows are not hashed or are too many.

    The seed is fixed and the work is bounded. On InfiniBand the count changes no static route.
    """
    # The baseline uses the ports of a NIC as stock NCCL does.
    with_nccl_ports = instance.under_nccl
    if with_nccl_ports is not instance:
        return tune_queue_pairs(with_nccl_ports)

    view = instance.view
    if not ecmp.is_hashed(view) or not _can_sample(view) or is_infeasible(instance):
        return None
    if instance.workload.jobs:
        return _tune_for_jobs(instance)

    plain = _tune(instance, is_weighted=False)
    if plain is None or not ecmp.can_weight(instance):
        return plain

    # The weighted hash is chosen only if it gains more than the tolerated error of the samples.
    weighted = _tune(instance, is_weighted=True)
    if weighted is None or weighted.time * (1 + MAX_ERROR) >= plain.time:
        return plain
    return replace(weighted, unweighted=plain)


def without_slow_links(instance: FlowSplitting) -> FlowSplitting | None:
    """Return the instance with the slow links of `link_overrides` shut down, or `None`."""
    topology = instance.topology
    if not isinstance(topology, LeafSpine) or not topology.link_overrides:
        return None

    # A default that every link overrides says nothing of which links are slow.
    defaults = [group.link_rate for group in link_groups(topology) if not group.has_own_rates]
    usual = min(defaults, default=max(link.up_rate or 0.0 for link in topology.link_overrides))
    slow = [
        FailedLink(leaf=link.leaf, spine=link.spine)
        for link in topology.link_overrides
        if min(link.up_rate or usual, link.down_rate or usual) < usual
    ]
    if not slow:
        return None

    topology = topology.model_copy(update={"failed_links": (*topology.failed_links, *slow)})
    return instance.model_copy(update={"topology": topology})


def with_count_if_faster(instance: FlowSplitting, tuning: Tuning, count: int) -> Tuning:
    """Return the tuning with `count` queue pairs, if ECMP was found to be faster with them."""
    if count not in tuning.times or tuning.times[count].mean >= tuning.time:
        return tuning

    job_times = None
    if tuning.job_times is not None:
        job_times = ecmp_job_times(instance.under_nccl, Hashing(count, tuning.is_weighted)).times
    return replace(tuning, count=count, job_times=job_times)


def _tune(instance: FlowSplitting, *, is_weighted: bool) -> Tuning | None:
    """Return the times and the best count for one kind of hash; `None` if none could be sampled."""
    times, limit = _times_by_count(instance, is_weighted)
    if not times:
        return None

    best_mean = min(time.mean for time in times.values())
    near_best = [count for count in times if times[count].mean <= (1 + MAX_ERROR) * best_mean]
    return Tuning(times, min(near_best), limit)


def _times_by_count(instance: FlowSplitting, is_weighted: bool) -> tuple[dict[int, Spread], str]:
    """Return the completion time by count of queue pairs, and why no larger ones were tried.

    Each time is a mean over random hashes (draws), from one of two sources. The plan evaluator
    gives the very time that the method `ecmp` reports, but always takes at least `MIN_SAMPLES`
    draws. The samplers are quicker, and take only as many draws as are affordable.
    """
    view = instance.view
    samplers = [ecmp_sampling.Sampler(view, step, is_weighted=is_weighted) for step in view.steps]

    # NCCL may open several connections for one flow, and each of them has `count` queue pairs.
    by_step = list(zip(samplers, ecmp.nccl_connections(instance), strict=True))
    counts, limit = usable_counts(instance)

    run = Run()  # It supplies the default seed.
    times: dict[int, Spread] = {}
    total_work = 0
    for count in counts:
        work_per_draw = sum(sampler.work(count * connections) for sampler, connections in by_step)
        draws = _affordable_draws(work_per_draw)
        total_work += draws * work_per_draw
        if total_work > MAX_WORK:
            return times, "there are too many flows to sample more"

        # The evaluator is the first choice where it is cheap.
        plan = _plan_to_evaluate(instance, count, is_weighted)
        if plan is not None and _is_cheap_to_evaluate(view, plan):
            times[count] = _evaluated_time(instance, plan)
            continue

        rng = run.rng("ecmp")
        step_times = [
            sampler.times(count * connections, draws, rng) for sampler, connections in by_step
        ]
        by_draw_and_step = np.transpose(step_times)
        sampled_time = statistics(instance, by_draw_and_step, run.seed)["completion_time"]

        # Even a costly evaluation is worthwhile if it replaces a noisy mean by one of more draws.
        is_noisy = (sampled_time.stderr or 0.0) > MAX_ERROR * sampled_time.mean
        if plan is not None and is_noisy and draws < MIN_SAMPLES:
            times[count] = _evaluated_time(instance, plan)
        else:
            times[count] = sampled_time
    return times, limit


def _plan_to_evaluate(
    instance: FlowSplitting, count: int, is_weighted: bool
) -> ExplicitPlan | None:
    """Return the plan that leaves all flows to ECMP, or `None` if the evaluator cannot be used."""
    # The evaluator's budget, `SAMPLING_WORK`, must pay for its `MIN_SAMPLES` draws. A draw costs at
    # least one unit of work per flow.
    flows = sum(len(step.traffic) for step in instance.view.steps)
    if flows > SAMPLING_WORK // MIN_SAMPLES:
        return None
    return ecmp.as_plan(instance, {"queue_pairs": count, "weighted": is_weighted})


def _is_cheap_to_evaluate(view: View, plan: ExplicitPlan) -> bool:
    """Return whether the evaluator's budget pays for more than its minimum of draws."""
    return sample_count(view, plan) > MIN_SAMPLES


def _evaluated_time(instance: FlowSplitting, plan: ExplicitPlan) -> Spread:
    """Return the completion time that the evaluator samples for a plan."""
    return hashed_answer(instance, plan).statistics["completion_time"]


def _affordable_draws(work_per_draw: int) -> int:
    """Return the number of random hashes that the samplers draw for one count of queue pairs."""
    draws = USUAL_WORK // work_per_draw
    if draws < FEW_SAMPLES:
        draws = min(FEW_SAMPLES, EXTENDED_WORK // work_per_draw)

    # Take at least one draw, and no more than the method `ecmp` does by default.
    return min(max(draws, 1), ecmp.DRAWS)


def _tune_for_jobs(instance: FlowSplitting) -> Tuning:
    """Return the tuning by the replayed end of the last job."""
    counts, limit = usable_counts(instance)

    def tuning_of(*, is_weighted: bool) -> Tuning:
        count = counts[-1]
        while count > 1 and _slows_no_job(instance, Hashing(count // 2, is_weighted), counts[-1]):
            count //= 2

        # Without weights, one queue pair is NCCL's default, which answers quote.
        listed = {each for each in counts if each >= count or (each == 1 and not is_weighted)}
        replays = {each: ecmp_job_times(instance, Hashing(each, is_weighted)) for each in listed}
        times = {each: last_job_spread(replays[each]) for each in sorted(listed)}
        return Tuning(times, count, limit, replays[count].times)

    plain = tuning_of(is_weighted=False)
    if ecmp.can_weight(instance):
        weighted = ecmp_job_times(instance, Hashing(counts[-1], is_weighted=True))
        if weighted.last_end * (1 + MAX_ERROR) < plain.time:
            return replace(tuning_of(is_weighted=True), unweighted=plain)
    return plain


def _slows_no_job(instance: FlowSplitting, hashing: Hashing, largest_count: int) -> bool:
    """Return whether the last job and each other one are about as fast as with a larger count."""
    largest = ecmp_job_times(instance, hashing._replace(queue_pairs=largest_count))
    startups = job_startups(instance)  # The replayed times omit them.
    tolerated = NEGLIGIBLE_RATIO * (largest.times + startups) - startups
    tolerated = tolerated.clip(max=(1 + MAX_ERROR) * largest.last_end)

    # Halving the count delays a job by about the deviation of its samples.
    if (largest.times + largest.deviations > tolerated).any():
        return False

    # Small groups are quicker to replay, and suffer sooner.
    for group in sorted(job_groups(instance), key=lambda group: len(group.flows)):
        if (ecmp_replay(group.instance, hashing).job_times > tolerated[group.jobs]).any():
            return False
    return True


def format_time(instance: FlowSplitting, time: float) -> str:
    """Return a completion time in three digits; that of a normalised instance has no unit."""
    return f"{time:.3g}" if instance.is_normalised else readable(time, DURATION)


def _can_sample(view: View) -> bool:
    """Return whether the samplers are quick to build."""
    # On a plain leaf-spine fabric, a sampler is built without routing each flow.
    if view.fabric is not None and not view.fabric.has_cores_or_planes:
        return True

    # Only a topology given as a graph has a `network`. Routing one flow costs `ROUTED_WORK`.
    next_hops = view.network.nodes * len(view.network.rate) if view.network else 0
    work = ecmp_sampling.ROUTED_WORK * sum(len(step.traffic) for step in view.steps)
    return work <= MAX_WORK and len(view.steps) * next_hops <= MAX_NEXT_HOPS
