"""Completion times of concurrent jobs, by a fluid simulation of each group of jobs.

Where flows are hashed, a job's time is its mean over samples of the hash. These are drawn until the
means are precise, or until a limit on the work is reached.

A very large phase keeps the pools of the first sample, so later samples need draw only one subflow
for each of its flows.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.evaluation.changes import listed
from planner.models.flow_splitting.evaluation.fluid import simulation_sampler
from planner.models.flow_splitting.evaluation.job_groups import JobGroup, job_groups
from planner.models.flow_splitting.evaluation.simulation.event_loop import FluidSimulation
from planner.models.flow_splitting.evaluation.simulation.pooling import (
    Pools,
    phases_drawn_once,
    pooled,
    pooled_phases,
    pools_of,
)
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import hashes_any_flow

LAST_JOB_ERROR, OTHER_JOB_ERROR = 0.01, 0.015
"""The relative standard errors at which sampling ends."""
MIN_SAMPLES, MAX_SAMPLES = 12, 64
MIN_CHEAP_SAMPLES, CHEAP_WORK = 24, 500_000
"""A few samples may all lack a rare collision, so this many are drawn within this much work."""
SAMPLES_ALONE = 4
"""The samples in which each job is also replayed alone."""
MAX_WORK = 7_000_000
"""The work after which no further sample is drawn, in the unit of `FluidSimulation.work`."""
DRAWING_WORK = 3
"""The work of drawing one subflow, in the same unit."""


class GroupReplay(NamedTuple):
    """The simulated times of one group, whose phases and jobs are numbered in their order."""

    phase_ends: FloatArray
    """By phase, the mean over the samples."""
    times: FloatArray
    """By [sample, job]."""
    slowdowns: FloatArray
    """By job, its time over that alone on the same paths, in the first samples; 1 unless asked."""
    is_exact: bool

    @property
    def job_times(self) -> FloatArray:
        """The mean time[job]."""
        return np.asarray(self.times.mean(axis=0))


class JobTimes(NamedTuple):
    """The simulated times of all jobs, as arrays by job."""

    times: FloatArray
    deviations: FloatArray
    """The standard deviation between samples."""
    slowdowns: FloatArray
    samples: FloatArray
    """The time of the last job in each sample."""
    is_exact: bool

    @property
    def last_end(self) -> float:
        """The time of the last job."""
        return float(self.times.max())


def replay_jobs(instance: FlowSplitting, plan: FlowPlan, *, also_alone: bool = False) -> JobTimes:
    """Return the jobs' times under a valid plan; `CapabilityError` if it has no paths."""
    groups = job_groups(instance)
    rows = listed(instance, plan)
    replays = [
        replay_group(group.instance, group.part_of(rows), also_alone=also_alone) for group in groups
    ]
    return joined_replays(groups, replays)


def joined_replays(groups: Sequence[JobGroup], replays: Sequence[GroupReplay]) -> JobTimes:
    """Return the times of all jobs, given the replay of each group."""
    order = np.argsort([job for group in groups for job in group.jobs])
    times = np.concatenate([replay.job_times for replay in replays])
    deviations = np.concatenate([replay.times.std(axis=0) for replay in replays])
    slowdowns = np.concatenate([replay.slowdowns for replay in replays])

    last = max(replays, key=lambda replay: replay.job_times.max())
    samples = last.times[:, last.job_times.argmax()]
    is_exact = all(replay.is_exact for replay in replays)
    return JobTimes(times[order], deviations[order], slowdowns[order], samples, is_exact)


def replay_group(
    instance: FlowSplitting,
    plan: FlowPlan,
    *,
    also_alone: bool = False,
    max_samples: int = MAX_SAMPLES,
) -> GroupReplay:
    """Return the replay of a valid plan for the instance of one group."""
    # A plan has one number of queue pairs for all groups, also for those that hash nothing.
    if uses_ecmp(plan) and not hashes_any_flow(instance.view, plan):
        plan = plan.model_copy(update={"queue_pairs": 0})

    (step,) = instance.view.steps
    is_drawn_once = phases_drawn_once(step)[step.flows.phase]
    simulations_of = simulation_sampler(instance, plan, is_drawn_once)
    simulations = (simulations_of(sample)[0] for sample in range(max_samples))
    return replay_samples(step, simulations, is_random=uses_ecmp(plan), also_alone=also_alone)


def replay_samples(
    step: Step,
    simulations: Iterable[FluidSimulation],
    *,
    is_random: bool,
    also_alone: bool = False,
) -> GroupReplay:
    """Return the replay of a group, from one sample or as many random ones as it needs."""
    jobs = list(step.phases_by_job)
    last_phases = [phases[-1] for phases in step.phases_by_job.values()]
    is_pooled = pooled_phases(step, is_random=is_random)
    is_drawn_once = phases_drawn_once(step)
    pools: dict[int, Pools] = {}
    phase_ends: list[FloatArray] = []
    times_alone: list[list[float]] = []
    work = 0
    is_exact = not is_pooled.any()

    for drawn in simulations:
        is_fresh = is_pooled & ~is_drawn_once if phase_ends else is_pooled
        pools |= {phase: pools_of(drawn, phase) for phase in np.flatnonzero(is_fresh).tolist()}
        if phase_ends or not is_drawn_once.any():
            work += DRAWING_WORK * len(drawn.flow)

        simulation = pooled(drawn, step, pools)
        phase_ends.append(_phase_ends(step, simulation))
        work += simulation.work
        is_exact &= simulation.is_exact
        if also_alone and len(jobs) > 1 and len(times_alone) < SAMPLES_ALONE:
            times_alone.append([_phase_ends(step, simulation, job).max() for job in jobs])

        times = np.array(phase_ends)[:, last_phases]
        min_samples = MIN_CHEAP_SAMPLES if work < CHEAP_WORK else MIN_SAMPLES
        if not is_random or work >= MAX_WORK or (len(times) >= min_samples and _is_precise(times)):
            break

    slowdowns = np.ones(len(jobs))
    if times_alone:
        alone = np.sum(times_alone, axis=0)
        np.divide(times[: len(times_alone)].sum(axis=0), alone, out=slowdowns, where=alone > 0)
    return GroupReplay(np.mean(phase_ends, axis=0), times, slowdowns, is_exact)


def _is_precise(times: FloatArray) -> bool:
    """Return whether time[sample, job] has enough samples for the mean of every job."""
    means = times.mean(axis=0)
    errors = times.std(axis=0, ddof=1) / np.sqrt(len(times))
    tolerances = np.where(means == means.max(), LAST_JOB_ERROR, OTHER_JOB_ERROR)
    return bool((errors <= tolerances * means).all())


def _phase_ends(step: Step, simulation: FluidSimulation, job: int | None = None) -> FloatArray:
    """Return end[phase] in a pooled simulation, in which all jobs run or only the given one."""
    is_sent = np.full(len(simulation.job), True) if job is None else simulation.job == job
    ends = np.zeros(len(step.phases))
    if is_sent.any():
        simulated = simulation.ends(np.flatnonzero(is_sent))
        ends[: len(simulated)] = simulated

    # A phase that uses no link ends with its predecessor.
    for phases in step.phases_by_job.values():
        ends[phases] = np.maximum.accumulate(ends[phases])
    return ends
