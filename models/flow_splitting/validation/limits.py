"""Validation of subflow budgets (`limits`)."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.errors import Issue
from planner.models.flow_splitting.input.workload import Limits
from planner.models.flow_splitting.network.traffic import LISTABLE
from planner.models.flow_splitting.view import View


def check_limits(limits: Limits, view: View) -> Iterator[Issue]:
    """Yield an error for each budget that is unsupported or too small even for unsplit flows."""
    flows = max(len(step.traffic) for step in view.steps)
    if view.fabric is None or flows > LISTABLE:
        message = f"subflow budgets need a fabric with at most {LISTABLE:,} flows per step"
        fix = "Remove `limits`; `splitting: whole` allows one subflow per flow."
        yield Issue(code="out-of-range", loc=("limits",), message=message, fix=fix)
        return

    # The shift by one collects the flows from no host (-1) in a bin that is dropped.
    flows_per_host = (np.bincount(step.flows.source_host + 1)[1:] for step in view.steps)
    max_sent = max(int(counts.max(initial=0)) for counts in flows_per_host)

    for field, required in (("parts_per_step", flows), ("parts_per_host", max_sent)):
        budget = getattr(limits, field)
        if budget is None:
            continue

        loc = ("limits", field)
        if budget < required:
            message = f"{required} flows need more than {budget} subflows"
            yield Issue(
                code="out-of-range", loc=loc, message=message, fix=f"Give {required} or more."
            )
        elif not required:
            message = "no flow starts at a host"
            yield Issue(code="out-of-range", loc=loc, message=message, fix="Remove this budget.")
