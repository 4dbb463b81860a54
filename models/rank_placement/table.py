"""A rank order as a table, and back."""

import numpy as np

from planner.models.base.edited_table import EditedTable
from planner.models.base.table import Column, Table, pick
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan


def table(instance: RankPlacement, plan: OrderPlan) -> Table:
    """Return a row per position."""
    job, position = instance.allocation, np.arange(len(plan.hosts))
    columns = [
        Column("position", position),
        Column("host", np.array(plan.hosts, dtype=object)),
        Column("stage", position // job.width),
        Column("leaf", pick(job.leaves, plan.order(job))),
    ]
    return Table.of("nodes", columns)


def from_table(instance: RankPlacement, table: EditedTable) -> OrderPlan:
    """Return the column `host`, sorted by the column `position` if there is one."""
    job = instance.allocation
    order = table.positions("host", job.names)
    if "position" in table:
        order = order[table.row_of_each("position", [str(at) for at in range(len(table))])]
    return OrderPlan.of(job, order)
