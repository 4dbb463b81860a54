"""The time that a step needs under any routing, for its hosts or for the phases of its jobs."""

import math
from collections.abc import Sequence
from weakref import WeakKeyDictionary

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.costs.cuts import cut_times
from planner.models.flow_splitting.network.traffic import (
    AllPairs,
    Step,
    Traffic,
    host_loads,
    nic_load,
)
from planner.models.flow_splitting.view import View

_phase_times: WeakKeyDictionary[View, dict[Step, FloatArray]] = WeakKeyDictionary()


def nic_time(view: View, step: Step) -> float | None:
    """Return the larger of `host_time` and the jobs' floors; `None` if there is neither.

    A step lasts at least this long, so nothing is gained by links that finish earlier.
    """
    hosts = host_time(view, step)
    floors = job_floors(view, step)
    return max(hosts or 0.0, *floors.values()) if floors else hosts


def job_floors(view: View, step: Step) -> dict[int, float]:
    """Return the sum of `phase_times` for each job that has several phases."""
    return {
        job: math.fsum(phase_times(view, step)[phases])
        for job, phases in step.phases_by_job.items()
        if len(phases) > 1
    }


def phase_times(view: View, step: Step) -> FloatArray:
    """Return the least time[phase] of a step of jobs: that of its busiest host or cut."""
    by_step = _phase_times.setdefault(view, {})
    if step not in by_step:
        times = []
        for phase in step.phase_steps:
            cut_time = max(cut.time for cut in cut_times(view, phase))
            times.append(max(cut_time, host_time(view, phase) or 0.0))
        by_step[step] = np.array(times)
    return by_step[step]


def host_time(view: View, step: Step) -> float | None:
    """Return the time of a step's busiest NIC or intra-server link; `None` without their rates."""
    if view.hosts is not None:  # A graph with hosts, whose NIC rates may be infinite.
        busiest_nic = float(host_times(step.traffic, view.hosts.nic).max())
        return max(step.scale_up_time, busiest_nic) or None

    fabric = view.fabric
    if fabric is None or fabric.nic is None:
        return step.scale_up_time or None

    if fabric.host_rate is not None:  # The NICs differ in their rates.
        busiest_nic = float(host_times(step.traffic, fabric.host_rate).max())
    else:
        busiest_nic = nic_load(step.traffic) / fabric.nic
    return max(step.scale_up_time, busiest_nic)


def host_limit(view: View, steps: Sequence[Step]) -> str:
    """Return in words whether the NICs or the links within servers set the steps' `host_time`."""
    limits = set()
    for step in steps:
        time = host_time(view, step)
        if time:
            limits.add("the links within servers" if step.scale_up_time == time else "the NICs")
    return " and ".join(sorted(limits))


def host_times(traffic: Traffic, nic: FloatArray) -> FloatArray:
    """Return the time[host] to send or receive its traffic at the rate nic[host]."""
    if isinstance(traffic, AllPairs):
        load = np.bincount(traffic.host, traffic.nic_loads(), len(nic)).astype(np.float64)
    else:
        load = np.maximum(*host_loads(traffic, len(nic)))
    return load / nic


def weighted_sum(steps: Sequence[Step], values: Sequence[float | None]) -> float | None:
    """Return the sum of the steps' values weighted by repeats; `None` if one is unknown."""
    terms = [
        step.repeat * value for step, value in zip(steps, values, strict=True) if value is not None
    ]
    return math.fsum(terms) if len(terms) == len(steps) else None
