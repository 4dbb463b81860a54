"""The figures by which `compare` and studies rank the plans of several methods."""

from planner.models.base.evaluation import Metric
from planner.models.base.measures import JOBS_TIMED_UNDER
from planner.models.base.performance import Figure
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import hashing_of
from planner.solvers.flow_splitting.baselines.ecmp_jobs import Hashing, ecmp_job_times
from planner.solvers.flow_splitting.reporting.ecmp_comparison import tuning_for
from planner.solvers.flow_splitting.reporting.figures import is_ecmp_sample
from planner.solvers.flow_splitting.reporting.headline import headline
from planner.solvers.flow_splitting.reporting.replay import plan_makespan
from planner.solvers.headline import Outcome


def makespan_figure(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return the plan's entry in the column "replayed time", if it has a comparable makespan."""
    makespan = plan_makespan(instance, plan, outcome)
    if makespan is None:
        return None
    return Figure(name="replayed", label="replayed time", value=makespan, unit=instance.view.unit)


def mean_lists(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> dict[str, Metric]:
    """Return the jobs' mean times and slowdowns under ECMP, if the user is to run that.

    This is so if the plan is one sample of ECMP, or if its answer advises ECMP instead.
    """
    if "job_times" not in outcome.metrics:
        return {}

    means: dict[str, Metric] = {}
    if is_ecmp_sample(plan, outcome):
        hashing = hashing_of(outcome.options)
    elif _advises_ecmp(instance, plan, outcome) and (tuning := tuning_for(instance, plan)):
        hashing = Hashing(tuning.count, tuning.is_weighted)
        means[JOBS_TIMED_UNDER] = "tuned ECMP"
    else:
        return {}

    replay = ecmp_job_times(instance.under_nccl, hashing, also_alone=True)
    return means | {"job_times": replay.times.tolist(), "job_slowdowns": replay.slowdowns.tolist()}


def _advises_ecmp(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> bool:
    if outcome.method == "given":  # The question is what this very plan achieves.
        return False
    draft = headline(instance, plan, outcome)
    baselines = draft.refined().baselines if draft.refined else ()
    return any(baseline.is_advised for baseline in baselines)
