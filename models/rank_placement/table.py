"""A rank order as a table, and from a table or a host file."""

import itertools
import re

import numpy as np

from planner.models.base.edited_table import EditedTable
from planner.models.base.errors import refuse
from planner.models.base.table import Column, Table, pick
from planner.models.descriptions.hostlist import expand_hostlist
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan


def table(instance: RankPlacement, plan: OrderPlan) -> Table:
    """Return a row per position."""
    job, position = instance.allocation, np.arange(len(plan.hosts))
    columns = [
        Column("position", position),
        Column("host", np.array(plan.hosts, dtype=object)),
        *([Column("stage", position // job.width)] if instance.has_stages else []),
        Column("group" if instance.grouping else "leaf", pick(job.leaves, plan.order(job))),
    ]
    for at, level in enumerate(instance.grouping.further if instance.grouping else (), start=2):
        columns.append(Column(f"group_{at}", pick(level.allocation.leaves, plan.order(job))))
    return Table.of("nodes", columns)


def from_table(instance: RankPlacement, table: EditedTable) -> OrderPlan:
    """Return the column `host`, sorted by the column `position` if there is one."""
    job = instance.allocation
    order = table.positions("host", job.names)
    if "position" in table:
        order = order[table.row_of_each("position", [str(at) for at in range(len(table))])]
    return OrderPlan.of(job, order)


def from_host_file(instance: RankPlacement, text: str) -> OrderPlan | None:
    """Return the order of a host file for Slurm, Open MPI, MPICH or DeepSpeed; `None` for YAML.

    A host may be repeated on consecutive lines, once per task.
    """
    if re.search(r"^\W*kind\W*[:=]", text, re.MULTILINE):
        return None
    hosts: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        # Task counts are written `slots=8`, `gpu1:8` or `gpu1*8`.
        names = re.sub(r"#.*|\s[\w-]+\s*=\s*\S+|[:*][0-9]+(?![^\s,])", "", line)
        try:
            hosts += expand_hostlist(names)
        except ValueError as error:
            message = f"line {number} of the host file is not a list of hosts"
            raise refuse("plan-malformed", message, "Write one host name per line.") from error
    if not hosts:
        raise refuse("plan-malformed", "the host file is empty", "Write one host name per line.")
    return OrderPlan(hosts=tuple(name for name, _ in itertools.groupby(hosts)))
