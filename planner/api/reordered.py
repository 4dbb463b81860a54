"""Conversion of a result's plan to an instance that lists the same entities in another order.

A plan may refer to nodes, links or flows by their positions, whereas its table uses their names.
Writing the table for the old instance and reading it for the new one therefore renumbers the plan.
"""

import logging
from collections.abc import Hashable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from planner.models.base.artefacts import Plan
from planner.models.base.edited_table import EditedTable
from planner.models.base.errors import PlannerError
from planner.models.base.instance import Instance
from planner.results.plan_table import read_plan_table
from planner.results.result import Result


def matched_by_name(result: Result, instance: Instance) -> Plan | None:
    """Return the plan in the instance's numbering; `None` if that is needless or impossible."""
    if result.instance.sha256 == instance.sha256():
        return None
    is_named_by_path = dict(_permuted_lists(result.instance.data, instance.expanded_data()))
    if not is_named_by_path:
        return None

    if all(is_named_by_path.values()):
        with suppress(PlannerError):  # Some tables only summarise their plan, and cannot be read.
            frame = result.to_frame()
            # Empty cells are NaN in the frame, and `None` in the rows.
            rows = frame.astype(object).where(frame.notna(), None).to_numpy().tolist()
            return read_plan_table(instance, EditedTable(list(frame.columns), rows))

    logging.getLogger(__name__).warning(
        "warning: The result lists `%s` in another order, and its plan may refer to positions.",
        "`, `".join(is_named_by_path),
    )
    return None


def _permuted_lists(old: Any, new: Any, path: str = "") -> Iterator[tuple[str, bool]]:
    """Yield the path of each permuted list, and whether a plan table can name its entries."""
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in sorted(old.keys() & new.keys()):
            yield from _permuted_lists(old[key], new[key], f"{path}.{key}".lstrip("."))
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        old_order = list(map(_identity, old))
        new_order = list(map(_identity, new))
        if old_order != new_order and set(old_order) == set(new_order):
            has_unnamed_flows = any(isinstance(identity, tuple) for identity in old_order)
            yield path, not has_unnamed_flows


def _identity(entry: Any) -> Hashable:
    """Return what identifies an entry of a list, wherever it stands.

    That is its name, the ends `a` and `b` of an undirected link as a set, or the ends of an unnamed
    flow as a tuple. Other values, such as numbers, give `None`.
    """
    if not isinstance(entry, Mapping):
        return entry if isinstance(entry, str) else None
    if "a" in entry:
        return frozenset((entry["a"], entry.get("b")))
    return entry.get("name") or (entry.get("from"), entry.get("to"))
