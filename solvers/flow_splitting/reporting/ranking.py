"""The makespan by which the command `compare` ranks the plans of several methods.

It is usually `plan_makespan`. But the method `ecmp` may return one sample as its plan, whose jobs
can be lucky or unlucky. That method is ranked by its jobs' mean times over several samples, also
in studies.
"""

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Metric
from planner.models.base.performance import Figure
from planner.models.flow_splitting.evaluation.fluid import fluid_metrics, job_times
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import ecmp_plans
from planner.solvers.flow_splitting.reporting.figures import is_ecmp_sample
from planner.solvers.flow_splitting.reporting.job_times import jobs_makespan
from planner.solvers.flow_splitting.reporting.replay import ecmp_options, plan_makespan
from planner.solvers.headline import Outcome


def makespan_figure(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return the plan's entry in the column "replayed time", if it has a comparable makespan."""
    makespan = plan_makespan(instance, plan, outcome)
    if makespan is None:
        return None

    if instance.workload.jobs and is_ecmp_sample(plan, outcome):
        times = [job_times(instance, sample) for sample in _new_samples(instance, outcome)]
        if not times:
            return None
        makespan = jobs_makespan(instance, np.mean(times, axis=0))
    return Figure(name="replayed", label="replayed time", value=makespan, unit=instance.view.unit)


def mean_lists(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> dict[str, Metric]:
    """Return the jobs' mean times and slowdowns if the plan is one sample of ECMP."""
    if "job_times" not in outcome.metrics or not is_ecmp_sample(plan, outcome):
        return {}

    names = ("job_times", "job_slowdowns")
    samples = [fluid_metrics(instance, sample) for sample in _new_samples(instance, outcome)]
    if not samples:
        return dict.fromkeys(names)
    return {name: np.array([x[name] for x in samples]).mean(axis=0).tolist() for name in names}


def _new_samples(instance: FlowSplitting, outcome: Outcome) -> list[FlowPlan]:
    """Return the plans to replay for the options of the method `ecmp`; none if there is no way."""
    if not _splits_flows_like_nccl(instance, outcome):  # `ecmp_plans` knows no other split.
        return []

    queue_pairs, is_weighted = ecmp_options(outcome)
    try:
        return list(ecmp_plans(instance, queue_pairs, is_weighted))
    except CapabilityError:  # There are too many queue pairs to simulate.
        return []


def _splits_flows_like_nccl(instance: FlowSplitting, outcome: Outcome) -> bool:
    """Return whether the method `ecmp` has hashed one subflow for each of NCCL's queue pairs."""
    if "subflows" in outcome.options:  # The user has chosen another split.
        return False
    if "queue_pairs" in outcome.options:
        return True

    # Without either option, the method splits no flow.
    connections_per_flow = nccl_connections(instance)[0]  # Jobs have a single step.
    return bool(np.all(connections_per_flow == 1))
