"""Connected components of concurrent jobs: groups that share no link under any routing.

Two jobs *meet* if both leave, or both enter, one NIC, GPU, leaf or pod. Each group is an instance
of its own, which is planned, replayed and sampled without regard to the others.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import count_of
from planner.models.flow_splitting.plan import ExplicitPlan, with_selected_rows


class JobGroup(NamedTuple):
    """Jobs that may meet each other, but no other job."""

    jobs: list[int]
    flows: IntArray
    """The numbers of their flows in the whole workload, in ascending order."""
    instance: FlowSplitting
    """Its view has only these flows, numbered from 0. The jobs keep their numbers."""

    def part_of[PlanT](self, plan: PlanT) -> PlanT:
        """Return the group's rows of a plan that lists the subflows of the whole workload."""
        if not isinstance(plan, ExplicitPlan):  # All jobs on a graph form one group.
            return plan
        part = with_selected_rows(plan, np.isin(plan.flow, self.flows, kind="table"))
        return part.model_copy(update={"flow": np.searchsorted(self.flows, part.flow)})


@cached_per_view
def job_groups(instance: FlowSplitting) -> tuple[JobGroup, ...]:
    """Return the groups of a workload of jobs."""
    view = instance.view
    (step,) = view.steps

    # Where paths are not confined to the ends of their flows, or a restriction spans jobs, the
    # jobs stay together.
    chooses_ports = view.fabric is not None and view.fabric.port is not None
    has_common_budget = view.limits is not None and view.limits.parts_per_step is not None
    if view.fabric is None or chooses_ports or has_common_budget or view.pins is not None:
        whole = instance.model_copy(update={"view": replace(view)})  # The cache must not hold it.
        return (JobGroup(list(step.phases_by_job), np.arange(len(step.traffic)), whole),)

    job_of_flow = step.flows.job
    assert job_of_flow is not None
    label = np.arange(job_of_flow.max() + 1)  # By job, the first job of its group.
    for ends in _ends(instance):
        job, end = job_of_flow[ends >= 0], ends[ends >= 0]

        # One job stands for each end, and every other job with that end joins its group.
        job_of_end = np.zeros(end.max(initial=0) + 1, dtype=np.int64)
        job_of_end[end] = job
        for pair in np.unique(job * len(label) + job_of_end[end]).tolist():
            low, high = sorted(label[list(divmod(pair, len(label)))])
            label[label == high] = low

    return tuple(_group(instance, np.flatnonzero(label == first)) for first in np.unique(label))


def _ends(instance: FlowSplitting) -> Iterator[IntArray]:
    """Yield end[flow] for each kind of end and each direction; -1 where a flow has no such end."""
    view = instance.view
    assert view.fabric is not None
    flows = view.steps[0].flows
    yield from Routes(view.fabric, flows).ends
    yield from flows.nics

    # The ports of a striped NIC are hosts of their own, but belong to one GPU.
    gpu_count = max(len(instance.topology.host_names()), 1)
    for host in flows.scale_up():
        yield np.where(host < 0, -1, host % gpu_count)


def _group(instance: FlowSplitting, jobs: IntArray) -> JobGroup:
    (step,) = instance.view.steps
    flows = step.flows
    assert flows.job is not None
    assert flows.phase is not None
    selected = np.flatnonzero(np.isin(flows.job, jobs))
    phase_numbers = np.flatnonzero(np.isin([phase.job for phase in step.phases], jobs))
    phases = tuple(step.phases[number] for number in phase_numbers)

    traffic = replace(
        flows.take(selected),
        job=flows.job[selected],
        phase=np.searchsorted(phase_numbers, flows.phase[selected]),
    )
    group_step = replace(
        step,
        traffic=traffic,
        scale_up_time=max(phase.scale_up_time for phase in phases),
        connections=count_of(step.connections, selected),
        phases=phases,
    )
    view = replace(instance.view, steps=(group_step,))
    return JobGroup(jobs.tolist(), selected, instance.model_copy(update={"view": view}))
