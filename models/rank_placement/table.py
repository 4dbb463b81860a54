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
    job = instance.allocation
    order = plan.order(job)
    position = np.arange(len(plan.hosts))
    columns = [Column("position", position), Column("host", np.array(plan.hosts, dtype=object))]
    if instance.has_stages:
        columns.append(Column("stage", position // job.width))

    # On groups, `leaves` has each node's group on one level.
    columns.append(Column("group" if instance.grouping else "leaf", pick(job.leaves, order)))
    if instance.grouping:
        for number, level in enumerate(instance.grouping.further, start=2):
            columns.append(Column(f"group_{number}", pick(level.allocation.leaves, order)))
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
    # A plan in YAML has the key `kind`.
    if re.search(r"^\W*kind\W*[:=]", text, re.MULTILINE):
        return None

    hosts: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        # Remove comments, and task counts such as `slots=8`, `gpu1:8` or `gpu1*8`.
        names = re.sub(r"#.*|\s[\w-]+\s*=\s*\S+|[:*][0-9]+(?![^\s,])", "", line)
        try:
            hosts += expand_hostlist(names)
        except ValueError as error:
            message = f"line {number} of the host file is not a list of hosts"
            raise refuse("plan-malformed", message, "Write one host name per line.") from error

    if not hosts:
        raise refuse("plan-malformed", "the host file is empty", "Write one host name per line.")
    return OrderPlan(hosts=tuple(name for name, _ in itertools.groupby(hosts)))
