"""Structural checks of a plan: column lengths, path offsets and sizes that could overflow."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.plan import (
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    RulePlan,
)

COLUMNS = {
    "explicit": ("step", "flow", "spine", "size"),
    "tiered": ("step", "flow", "spine", "core", "size"),
    "aggregated": ("step", "source", "target", "spine", "size"),
    "explicit_paths": ("flow", "size"),
    "aggregated_arcs": ("source", "arc", "size"),
    "paths_by_step": ("step", "flow", "size"),
}
"""By kind of plan, the columns that must have one entry per row."""
MAX_SIZE = 1e40
"""Sizes above this are refused, so that no sum of subflows overflows."""


def shape_violations(plan: FlowPlan) -> Iterator[Violation]:
    """Yield violations for inconsistent columns, and for sizes that could overflow."""
    if isinstance(plan, RulePlan):
        return

    # The first column sets the number of rows. The columns of lanes may also be empty.
    rows = len(getattr(plan, COLUMNS[plan.kind][0]))
    expected = dict.fromkeys(COLUMNS[plan.kind], rows)
    if isinstance(plan, ExplicitPlan):
        expected |= {lane: rows for lane in ("up_lane", "down_lane") if len(getattr(plan, lane))}
    if isinstance(plan, ExplicitPathsPlan):
        expected["path_start"] = rows + 1

    for column, length in expected.items():
        actual = len(getattr(plan, column))
        if actual != length:
            where = f"`{column}` has {actual} entries instead of {length}"
            yield Violation(code="plan-shape", constraint=f"plan.{column}", where=where)

    if len(plan.size) and float(np.abs(plan.size).max()) > MAX_SIZE:
        where = f"`size` holds {np.abs(plan.size).max():g}, more than any workload can send"
        yield Violation(code="plan-shape", constraint="plan.size", where=where)

    if isinstance(plan, ExplicitPathsPlan) and len(plan.path_start) == rows + 1:
        start = plan.path_start
        covers_arcs = start[0] == 0 and start[-1] == len(plan.arcs)
        if not covers_arcs or (start[1:] < start[:-1]).any():
            where = "`path_start` does not run from 0 to the number of arcs"
            yield Violation(code="plan-shape", constraint="plan.path_start", where=where)
