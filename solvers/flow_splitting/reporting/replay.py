"""The simulated end of the last of several concurrent jobs, by which their plans are compared."""

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.performance import Figure
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import ecmp_job_times
from planner.solvers.flow_splitting.reporting.figures import is_one_sample
from planner.solvers.flow_splitting.reporting.job_times import last_end
from planner.solvers.headline import Outcome


def replayed(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return when the last job ends; for a sample of ECMP, by the jobs' mean times."""
    times = outcome.metrics.get("job_times")
    if not times or len(times) == 1 or not instance.workload.counts_connections:
        return None

    options = outcome.options
    if is_one_sample(plan, outcome):
        # The mean is that of NCCL's connections, which the sample need not have counted.
        has_one_connection = np.all(nccl_connections(instance)[0] == 1)
        if "subflows" in options or not ("queue_pairs" in options or has_one_connection):
            return None
        count = options.get("queue_pairs", 1)
        try:
            times = ecmp_job_times(instance, count, options.get("weighted", False))
        except CapabilityError:  # There are too many queue pairs to simulate.
            return None

    end = last_end(instance, times)
    return Figure(name="replayed", label="replayed time", value=end, unit=instance.view.unit)
