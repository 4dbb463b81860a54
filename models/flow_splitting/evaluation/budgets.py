"""Subflow (queue pair) budgets and their violations.

A budget limits the subflows of an owner, which is a flow, a sending host or the step. Every flow
needs one subflow, so only the extra subflows beyond that are counted.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.input.workload import Limits
from planner.models.flow_splitting.network.traffic import Flows

UNLIMITED = 2**31


def budgets(limits: Limits | None, flows: Flows) -> Iterator[tuple[str, IntArray, IntArray]]:
    """Yield the field, owner[flow] and allowed extra subflows[owner] of each budget that is set."""
    all_flows = np.arange(len(flows))
    for field, owner in (
        ("parts_per_flow", all_flows),
        ("parts_per_host", flows.source_host + 1),
        ("parts_per_step", np.zeros_like(all_flows)),
    ):
        if (limit := getattr(limits, field, None)) is not None:
            spare = limit - np.bincount(owner)
            if field == "parts_per_host":
                spare[0] = UNLIMITED  # Flows that start at no host.
            yield field, owner, spare


def overruns(limits: Limits | None, flows: Flows, flow: IntArray) -> Iterator[tuple[str, int, int]]:
    """Yield the field, an offending flow and the excess of each budget broken by flow[subflow]."""
    extra = np.maximum(np.bincount(flow, minlength=len(flows)) - 1, 0)
    for field, owner, spare in budgets(limits, flows):
        excess = (np.bincount(owner, extra) - spare)[owner] * (extra > 0)
        if excess.max() > 0:
            yield field, int(excess.argmax()), int(excess.max())
