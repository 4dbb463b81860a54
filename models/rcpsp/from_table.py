"""Reads a schedule back from its table, which the user may have edited or reordered.

    activity  start  mode
    racks     0      overtime
    chiller   4

The mode is empty for an activity without `modes`. A project without any modes needs no such column.
"""

import numpy as np

from planner.models.base.edited_table import EditedTable
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import ModesPlan, RcpspPlan, SchedulePlan


def from_table(instance: Rcpsp, table: EditedTable) -> RcpspPlan:
    """Return the plan in the columns `activity`, `start` and `mode`."""
    project = instance.project
    rows = table.row_of_each("activity", [activity.name for activity in instance.activities])
    start = table.integers("start", "periods")[rows]
    if not project.has_modes:
        return SchedulePlan(start=start)

    # The project lists the modes of all activities in a row; a plan numbers them per activity.
    written = table.texts("mode")
    modes = []
    for row, first, count in zip(rows, project.first_mode, project.mode_count, strict=True):
        names = [str(name or "") for name in project.mode_names[first : first + count]]
        if written[row] not in names:
            raise table.unknown(row, "mode", written[row], names)
        modes.append(names.index(written[row]))
    return ModesPlan(start=start, mode=np.array(modes))
