"""ECMP with a tuned `NCCL_IB_QPS_PER_CONNECTION`: Monte Carlo over the usual counts.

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
from planner.solvers.flow_splitting.baselines import ecmp
from planner.solvers.flow_splitting.common.answer import is_infeasible
from planner.solvers.flow_splitting.common.caching import cached_per_view
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics
from planner.solvers.flow_splitting.common.queue_pairs import (
    job_startups,
    usable_counts,
)

NEGLIGIBLE_RATIO = 1.05
"""Ratio of two times up to which the simpler setting is preferred."""
USUAL_WORK, MAX_WORK = 600_000, 25_000_000
"""Sampling work (`Sampler.work`) for one count, and the limit for all counts together."""
EXTENDED_WORK = 3 * USUAL_WORK
FEW_SAMPLES = 20
"""Up to `EXTENDED_WORK` is spent on one count to reach this many samples."""
MAX_ERROR = 0.01
"""Relative standard error above which few samples give way to those of the method `ecmp`."""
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
    if instance.under_nccl is not instance:
        return tune_queue_pairs(instance.under_nccl)
    view = instance.view
    if not ecmp.is_hashed(view) or not _can_sample(view) or is_infeasible(instance):
        return None

    plain = _tune(instance, is_weighted=False)
    if plain is None or not ecmp.can_weight(instance):
        return plain
    weighted = _tune(instance, is_weighted=True)
    # Weights must gain more than the error of the samples.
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
    """Return the times and the best count for one kind of hash."""
    times, limit = _times_by_count(instance, is_weighted)
    if not times:
        return None
    best = min(time.mean for time in times.values())
    enough = [count for count, time in times.items() if time.mean <= NEGLIGIBLE_RATIO * best]
    if instance.workload.jobs and instance.workload.counts_connections:
        with suppress(CapabilityError):  # There are too many flows to simulate.
            count, job_times = _tune_for_jobs(instance, enough, is_weighted)
            return Tuning(times, count, limit, job_times)
    return Tuning(times, enough[0], limit)


def _times_by_count(instance: FlowSplitting, is_weighted: bool) -> tuple[dict[int, Spread], str]:
    """Return the completion time by count of queue pairs, and why no larger ones were tried."""
    view = instance.view
    connections = ecmp.nccl_connections(instance)
    samplers = [ecmp.Sampler(view, step, is_weighted=is_weighted) for step in view.steps]
    steps = list(zip(samplers, connections, strict=True))
    counts, limit = usable_counts(instance)
    has_few_flows = sum(len(step.traffic) for step in view.steps) <= SAMPLING_WORK // MIN_SAMPLES
    run = Run()
    times: dict[int, Spread] = {}
    spent = 0
    for count in counts:
        work = sum(sampler.work(count * per_flow) for sampler, per_flow in steps)
        min_draws = min(FEW_SAMPLES, EXTENDED_WORK // work) or 1
        draws = min(max(min_draws, USUAL_WORK // work), ecmp.DRAWS)
        spent += draws * work
        if spent > MAX_WORK:
            limit = "there are too many flows to sample more"
            break
        # The samples of the method `ecmp` give the same time as that, but are slow on many flows.
        options = {"queue_pairs": count, "weighted": is_weighted}
        plan = ecmp.as_plan(instance, options) if has_few_flows else None
        if plan is not None and sample_count(view, plan) > MIN_SAMPLES:
            times[count] = hashed_answer(instance, plan).statistics["completion_time"]
            continue
        rng = run.rng("ecmp")
        thetas = [sampler.times(count * per_flow, draws, rng) for sampler, per_flow in steps]
        times[count] = statistics(instance, np.transpose(thetas), run.seed)["completion_time"]
        is_noisy = times[count].stderr > MAX_ERROR * times[count].mean
        if plan is not None and is_noisy and draws < MIN_SAMPLES:
            times[count] = hashed_answer(instance, plan).statistics["completion_time"]
    return times, limit


def _tune_for_jobs(
    instance: FlowSplitting, counts: list[int], is_weighted: bool
) -> tuple[int, FloatArray]:
    """Return the least of `counts` if it slows no job, or else the most; and the time[job]."""
    extremes = {min(counts), max(counts)}
    times = {count: _job_times(instance, count, is_weighted) for count in extremes}
    startups = job_startups(instance)
    tolerated = NEGLIGIBLE_RATIO * (times[max(counts)] + startups)
    slows_a_job = (times[min(counts)] + startups > tolerated).any()
    count = max(counts) if slows_a_job else min(counts)
    return count, times[count]


def _job_times(instance: FlowSplitting, count: int, is_weighted: bool) -> FloatArray:
    """Return the mean time[job] under ECMP with `count` queue pairs, by fluid simulation."""
    (step,) = instance.view.steps
    (connections,) = ecmp.nccl_connections(instance)
    subflows = int(np.full(len(step.traffic), count * connections).sum())
    if subflows > MAX_SIMULATED_SUBFLOWS:
        raise CapabilityError("there are too many queue pairs to simulate")
    if (
        plan := ecmp.as_plan(instance, {"queue_pairs": count, "weighted": is_weighted})
    ) is not None:
        return fluid.job_times(instance, plan)
    steps = [(ecmp.Sampler(instance.view, step, is_weighted=is_weighted), count * connections)]
    rng = Run().rng("ecmp")
    samples = (ecmp.sample_plan(instance, steps, rng)[0] for _ in fluid.samples_for(subflows))
    return np.asarray(np.mean([fluid.job_times(instance, each) for each in samples], axis=0))


def format_time(instance: FlowSplitting, time: float) -> str:
    """Return a completion time in three digits."""
    return f"{time:.3g}" if instance.is_normalised else readable(time, DURATION)


def _can_sample(view: View) -> bool:
    """Return whether the samplers are quick to build; on two tiers they list no flows."""
    if view.fabric is not None and not view.fabric.is_tiered:
        return True
    next_hops = view.network.nodes * len(view.network.rate) if view.network else 0
    work = ecmp.ROUTED_WORK * sum(len(step.traffic) for step in view.steps)
    return work <= MAX_WORK and len(view.steps) * next_hops <= MAX_NEXT_HOPS
