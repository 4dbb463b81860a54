"""The makespan by which the command `compare` ranks the plans of several methods.

It is usually `plan_makespan`. But the method `ecmp` may return one sample as its plan, whose jobs
can be lucky or unlucky. That method is ranked by its jobs' mean times over several samples, also
in studies.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Metric
from planner.models.base.performance import Figure
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import ecmp_job_times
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
        mean_times = _mean_job_times(instance, outcome)
        if mean_times is None:
            return None
        makespan = jobs_makespan(instance, mean_times)
    return Figure(name="replayed", label="replayed time", value=makespan, unit=instance.view.unit)


def mean_lists(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> dict[str, Metric]:
    """Return the jobs' mean times if the plan is one sample of ECMP; the slowdowns are unknown."""
    if "job_times" not in outcome.metrics or not is_ecmp_sample(plan, outcome):
        return {}

    mean_times = _mean_job_times(instance, outcome)
    return {"job_times": None if mean_times is None else mean_times.tolist(), "job_slowdowns": None}


def _mean_job_times(instance: FlowSplitting, outcome: Outcome) -> FloatArray | None:
    """Replay new samples with the options of the method `ecmp`; `None` if that is impossible."""
    if not _splits_flows_like_nccl(instance, outcome):  # `ecmp_job_times` knows no other split.
        return None

    queue_pairs, is_weighted = ecmp_options(outcome)
    try:
        return ecmp_job_times(instance, queue_pairs, is_weighted)
    except CapabilityError:  # There are too many queue pairs to simulate.
        return None


def _splits_flows_like_nccl(instance: FlowSplitting, outcome: Outcome) -> bool:
    """Return whether the method `ecmp` has hashed one subflow for each of NCCL's queue pairs."""
    if "subflows" in outcome.options:  # The user has chosen another split.
        return False
    if "queue_pairs" in outcome.options:
        return True

    # Without either option, the method splits no flow.
    connections_per_flow = nccl_connections(instance)[0]  # Jobs have a single step.
    return bool(np.all(connections_per_flow == 1))
