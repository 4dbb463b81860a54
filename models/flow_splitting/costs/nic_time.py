"""The time of a step's busiest NIC or intra-server link, and the sum of times over steps."""

import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.network.traffic import (
    AllPairs,
    Step,
    Traffic,
    host_loads,
    nic_load,
)
from planner.models.flow_splitting.view import View


def nic_time(view: View, step: Step) -> float | None:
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
        busiest_nic = nic_load(step.traffic, len(fabric.host_leaf)) / fabric.nic
    return max(step.scale_up_time, busiest_nic)


def host_limit(view: View, steps: Sequence[Step]) -> str:
    """Return in words whether the NICs or the links within servers set the steps' `nic_time`."""
    limits = set()
    for step in steps:
        time = nic_time(view, step)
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
