"""The objective of concurrent jobs: the replayed end of the last job.

The paced time, that of the busiest link over all phases together, is a lower bound on this end for
the same plan. So every bound on the paced time is one on the objective.
"""

import math

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation, Metric
from planner.models.flow_splitting.costs.constraints.cuts import ruled_jobs_bound
from planner.models.flow_splitting.costs.constraints.ruled_view import crosses_bars
from planner.models.flow_splitting.costs.cuts import cut_times
from planner.models.flow_splitting.costs.nic_time import nic_time, phase_times
from planner.models.flow_splitting.evaluation.job_replay import JobTimes, replay_jobs
from planner.models.flow_splitting.evaluation.startup import latency_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp

RESTRICTIONS = {
    "flow-split",
    "parts-unequal",
    "parts-over-budget",
    "next-hop-conflict",
    "flow-off-pin",
}
"""The violations of a plan that still delivers every flow, and can therefore be replayed."""


def with_replayed_jobs(instance: FlowSplitting, plan: FlowPlan, paced: Evaluation) -> Evaluation:
    """Return the evaluation by the last job's end, which is `None` if it cannot be replayed."""
    paced_time = paced.objective.value
    if paced_time is None:
        return paced
    metrics = {**paced.metrics, "paced_time": paced_time, "alpha_beta_time": None}
    metrics.pop("step_times", None)
    notes = paced.notes

    last_end = None
    if all(violation.code in RESTRICTIONS for violation in paced.violations):
        try:
            replay = replay_jobs(instance, plan, also_alone=True)
        except CapabilityError as error:
            notes = (f"The jobs were not replayed: {error}.",)
        else:
            # The paced time of a hashed plan is a mean over other samples than those of the replay.
            replay = at_least(replay, least_time(instance) if uses_ecmp(plan) else paced_time)
            if instance.view.has_bars and _obeys_bars(instance, plan, paced):
                replay = at_least(replay, ruled_jobs_bound(instance.view, instance.view.steps[0]))
            metrics |= job_metrics(instance, replay)
            last_end = replay.last_end

    objective = paced.objective.model_copy(update={"value": last_end})
    return paced.model_copy(
        update={
            "objectives": (objective, *paced.objectives[1:]),
            "surrogate": paced_time,
            "metrics": metrics,
            "notes": notes,
        }
    )


def _obeys_bars(instance: FlowSplitting, plan: FlowPlan, paced: Evaluation) -> bool:
    """Return whether the bounds that follow from barred links hold for a plan."""
    return not paced.violations and not crosses_bars(instance.view, plan)


def least_time(instance: FlowSplitting) -> float:
    """Return the time that the busiest cut, host or job needs under any routing."""
    view = instance.view
    (step,) = view.steps
    return max(nic_time(view, step) or 0.0, *(cut.time for cut in cut_times(view, step)))


def at_least(replay: JobTimes, time: float) -> JobTimes:
    """Delay the last job to a time that it must take, but may miss by the replay's error."""
    times: FloatArray = replay.times.copy()
    times[times.argmax()] = max(replay.last_end, time)
    return replay._replace(times=times)


def job_metrics(instance: FlowSplitting, replay: JobTimes) -> dict[str, Metric]:
    """Return the metrics that follow from the replayed times of the jobs."""
    (step,) = instance.view.steps
    least_phase_times = phase_times(instance.view, step)
    latency = latency_time(instance)
    return {
        "alpha_beta_time": None if latency is None else replay.last_end + latency,
        "step_times": [replay.last_end],
        "fluid_time": replay.last_end,
        "fluid_rates": "exact" if replay.is_exact else "batched",
        "job_times": replay.times.tolist(),
        "job_slowdowns": replay.slowdowns.tolist(),
        "job_bounds": [math.fsum(least_phase_times[own]) for own in step.phases_by_job.values()],
    }
