"""ECMP with a tuned `NCCL_IB_QPS_PER_CONNECTION`: Monte Carlo over the usual counts.

Each queue pair of a connection is hashed independently, so more of them balance the links better.
`tune_queue_pairs` samples the completion time for each count from 1 to 16, and chooses the smallest
count that comes within 5 % of the best mean. With concurrent jobs, it chooses the largest such
count if the smallest slows any job.

Where spines differ in speed, ECMP is also tried with weights by link bandwidth.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.flow_splitting.evaluation import fluid
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plans.hashing import MIN_SAMPLES, SAMPLING_WORK, sample_count
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run, Spread
from planner.solvers.flow_splitting.baselines import ecmp, ecmp_sampling
from planner.solvers.flow_splitting.common.answer import is_infeasible
from planner.solvers.flow_splitting.common.caching import cached_per_view
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics
from planner.solvers.flow_splitting.common.queue_pairs import (
    job_startups,
    usable_counts,
)

NEGLIGIBLE_RATIO = 1.05
"""Ratio of two times up to which the simpler setting is preferred."""

# The limits below are tuning values. Work is measured by `Sampler.work`, in random numbers.
USUAL_WORK = 600_000
"""Sampling work for one count of queue pairs."""
EXTENDED_WORK = 3 * USUAL_WORK
"""Work that one count may take in order to reach `FEW_SAMPLES`."""
FEW_SAMPLES = 20
MAX_WORK = 25_000_000
"""Work for all counts together; larger counts are then left out."""
MAX_ERROR = 0.01
"""Relative standard error above which a mean counts as noisy."""
MAX_SIMULATED_SUBFLOWS = 1_000_000
"""Queue pairs up to which the times of jobs under ECMP are simulated."""
MAX_NEXT_HOPS = 50_000_000
"""Nodes times arcs of a graph, over all steps, up to which its next hops are listed."""


@dataclass(frozen=True, slots=True)
class Tuning:
    """Completion times under ECMP, and the count of queue pairs to use."""

    times: dict[int, Spread]
    """By queue pairs per connection."""
    count: int
    """The smallest count within 5 % of the best mean; the largest if that one slows a job."""
    limit: str
    """Why larger counts were not tried; empty if all were, and on InfiniBand."""
    job_times: FloatArray | None = None
    """Time[job] with `count` queue pairs, where there are jobs and they can be simulated."""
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
    # Even if our plans may choose the ports of a NIC, ECMP uses them as stock NCCL does.
    # `under_nccl` is the instance without that choice.
    plans_choose_ports = instance.under_nccl is not instance
    if plans_choose_ports:
        return tune_queue_pairs(instance.under_nccl)

    view = instance.view
    if not ecmp.is_hashed(view) or not _can_sample(view) or is_infeasible(instance):
        return None

    plain = _tune(instance, is_weighted=False)
    if plain is None or not ecmp.can_weight(instance):
        return plain

    # Weights must gain more than the error of the samples.
    weighted = _tune(instance, is_weighted=True)
    if weighted is None or weighted.time * (1 + MAX_ERROR) >= plain.time:
        return plain
    return replace(weighted, unweighted=plain)


def with_count_if_faster(instance: FlowSplitting, tuning: Tuning, count: int) -> Tuning:
    """Return the tuning with `count` queue pairs, if ECMP was found to be faster with them."""
    if count not in tuning.times or tuning.times[count].mean >= tuning.time:
        return tuning

    job_times = None
    if tuning.job_times is not None:
        with suppress(CapabilityError):  # There are too many flows to simulate.
            job_times = _job_times(instance.under_nccl, count, tuning.is_weighted)
    return replace(tuning, count=count, job_times=job_times)


def _tune(instance: FlowSplitting, *, is_weighted: bool) -> Tuning | None:
    """Return the times and the best count for one kind of hash; `None` if none could be sampled."""
    times, limit = _times_by_count(instance, is_weighted)
    if not times:
        return None

    best_mean = min(time.mean for time in times.values())
    near_best = [count for count in times if times[count].mean <= NEGLIGIBLE_RATIO * best_mean]

    # Queue pairs change how concurrent jobs share a link if each gets a fair share of its own. The
    # option `counts_connections`, which a new solve switches on, models this.
    if instance.workload.jobs and instance.workload.counts_connections:
        with suppress(CapabilityError):  # There are too many flows to simulate.
            count, job_times = _tune_for_jobs(instance, near_best, is_weighted)
            return Tuning(times, count, limit, job_times)
    return Tuning(times, min(near_best), limit)


def _times_by_count(instance: FlowSplitting, is_weighted: bool) -> tuple[dict[int, Spread], str]:
    """Return the completion time by count of queue pairs, and why no larger ones were tried.

    Each time is a mean over random hashes (draws), from one of two sources:

    - The evaluator, given the plan that leaves all flows to ECMP, yields the very time that the
      method `ecmp` reports. It takes as many draws as its budget `SAMPLING_WORK` pays for, but at
      least `MIN_SAMPLES`, so it is slow on many flows.
    - The samplers are quicker, and take as many draws as `_affordable_draws` allows.
    """
    view = instance.view
    samplers = [ecmp_sampling.Sampler(view, step, is_weighted=is_weighted) for step in view.steps]
    steps = list(zip(samplers, ecmp.nccl_connections(instance), strict=True))
    counts, limit = usable_counts(instance)

    # The evaluator spends at least one unit of work per flow and draw. With more flows than this,
    # even its `MIN_SAMPLES` draws would exceed its budget.
    max_evaluated_flows = SAMPLING_WORK // MIN_SAMPLES
    has_few_flows = sum(len(step.traffic) for step in view.steps) <= max_evaluated_flows

    run = Run()
    times: dict[int, Spread] = {}
    total_work = 0
    for count in counts:
        work_per_draw = sum(sampler.work(count * connections) for sampler, connections in steps)
        draws = _affordable_draws(work_per_draw)
        total_work += draws * work_per_draw
        if total_work > MAX_WORK:
            return times, "there are too many flows to sample more"

        # Use the evaluator where it is cheap: its budget pays for more than its minimum of draws.
        options = {"queue_pairs": count, "weighted": is_weighted}
        plan = ecmp.as_plan(instance, options) if has_few_flows else None
        if plan is not None and sample_count(view, plan) > MIN_SAMPLES:
            times[count] = hashed_answer(instance, plan).statistics["completion_time"]
            continue

        rng = run.rng("ecmp")
        by_step = [sampler.times(count * connections, draws, rng) for sampler, connections in steps]
        times[count] = statistics(instance, np.transpose(by_step), run.seed)["completion_time"]

        # A noisy mean of fewer draws than the evaluator's minimum is replaced by the evaluator's.
        is_noisy = times[count].stderr > MAX_ERROR * times[count].mean
        if plan is not None and is_noisy and draws < MIN_SAMPLES:
            times[count] = hashed_answer(instance, plan).statistics["completion_time"]
    return times, limit


def _affordable_draws(work_per_draw: int) -> int:
    """Return the number of random hashes that the samplers draw for one count of queue pairs."""
    usual_draws = USUAL_WORK // work_per_draw

    # Where draws are costly, extra work is spent to get up to `FEW_SAMPLES`, and at least one.
    extended_draws = min(FEW_SAMPLES, EXTENDED_WORK // work_per_draw)
    min_draws = max(extended_draws, 1)
    return min(max(min_draws, usual_draws), ecmp.DRAWS)


def _tune_for_jobs(
    instance: FlowSplitting, counts: list[int], is_weighted: bool
) -> tuple[int, FloatArray]:
    """Return the smallest of `counts` if it slows no job, else the largest, with its time[job]."""
    smallest = min(counts)
    largest = max(counts)
    times = {count: _job_times(instance, count, is_weighted) for count in {smallest, largest}}

    # The simulated times omit NCCL's start-up time[job], so it is added on both sides.
    startups = job_startups(instance)
    tolerated = NEGLIGIBLE_RATIO * (times[largest] + startups)
    slows_a_job = (times[smallest] + startups > tolerated).any()
    count = largest if slows_a_job else smallest
    return count, times[count]


def _job_times(instance: FlowSplitting, count: int, is_weighted: bool) -> FloatArray:
    """Return the mean time[job] under ECMP with `count` queue pairs, by fluid simulation."""
    (step,) = instance.view.steps
    (connections,) = ecmp.nccl_connections(instance)
    subflows = int(np.full(len(step.traffic), count * connections).sum())
    if subflows > MAX_SIMULATED_SUBFLOWS:
        raise CapabilityError("there are too many queue pairs to simulate")

    plan = ecmp.as_plan(instance, {"queue_pairs": count, "weighted": is_weighted})
    if plan is not None:
        return fluid.job_times(instance, plan)

    steps = [
        (ecmp_sampling.Sampler(instance.view, step, is_weighted=is_weighted), count * connections)
    ]
    rng = Run().rng("ecmp")
    times_by_sample = []
    for _ in fluid.samples_for(subflows):
        sample, _link_times = ecmp_sampling.sample_plan(instance, steps, rng)
        times_by_sample.append(fluid.job_times(instance, sample))
    return np.asarray(np.mean(times_by_sample, axis=0))


def format_time(instance: FlowSplitting, time: float) -> str:
    """Return a completion time in three digits."""
    return f"{time:.3g}" if instance.is_normalised else readable(time, DURATION)


def _can_sample(view: View) -> bool:
    """Return whether the samplers are quick to build."""
    # On a plain leaf-spine fabric, a sampler is built without routing each flow.
    if view.fabric is not None and not view.fabric.is_tiered:
        return True

    next_hops = view.network.nodes * len(view.network.rate) if view.network else 0
    work = ecmp_sampling.ROUTED_WORK * sum(len(step.traffic) for step in view.steps)
    return work <= MAX_WORK and len(view.steps) * next_hops <= MAX_NEXT_HOPS
