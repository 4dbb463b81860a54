"""Matching of an earlier result to a changed instance, for `evaluate`, `recertify` and `previous`.

A plan may refer to nodes, links or flows by their positions. Its problem's `carry_over` renumbers
it. Without that hook, its table, which uses names, is written and then read for the new instance.
"""

from collections.abc import Hashable, Iterator, Mapping
from typing import Any

from planner.catalog import get
from planner.loading.data_files.sidecars import KnownReader
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.edited_table import EditedTable
from planner.models.base.errors import PlannerError
from planner.models.base.instance import Instance
from planner.models.base.matching import UnmatchedPlanError
from planner.results.instance import known_instance
from planner.results.plan_table import read_plan_table
from planner.results.result import Result


def carried_over(result: Result, instance: Instance) -> tuple[Plan | None, Certificate | None]:
    """Return a result's plan and certificate in the numbering of `instance`.

    Raises `UnmatchedPlanError` if the plan cannot be renumbered. A certificate may keep its old
    numbering, since whatever passes its check is a valid proof.
    """
    plan, certificate = result.plan, result.certificate
    if result.instance.sha256 == instance.sha256():
        return plan, certificate

    problem = get(instance.problem)
    old = _earlier_instance(result, instance)
    if problem.solver.renumbered and old is not None and plan is not None and not result.violations:
        renumbered = problem.solver.renumbered(old, plan, instance)
        if renumbered is not plan:
            return renumbered, certificate

    if problem.model.carry_over and old is not None:
        return problem.model.carry_over(old, instance, plan, certificate)
    if plan is None:
        return None, certificate
    if problem.model.carry_over:
        raise UnmatchedPlanError("the data files of its result are missing or have changed")
    return _through_table(result, instance), certificate


def _earlier_instance(result: Result, instance: Instance) -> Instance | None:
    """Return the instance of a result; `None` if neither it nor `instance` has its data files."""
    digests = result.instance.sidecars
    old = known_instance(result)
    if old is not None and old.sidecar_digests() == digests:
        return old
    if digests and instance.sidecar_digests() == digests:
        return result.instance._loaded(KnownReader(instance, None))
    return None


def _through_table(result: Result, instance: Instance) -> Plan | None:
    """Return the plan, read from its table if entries of the instance have moved."""
    path = next(_shifted_lists(result.instance.data, instance.expanded_data()), None)
    if path is None:
        return result.plan

    try:
        frame = result.to_frame()
        # Empty cells are NaN in the frame, and `None` in the rows.
        rows = frame.astype(object).where(frame.notna(), None).to_numpy().tolist()
        return read_plan_table(instance, EditedTable(list(frame.columns), rows))
    except PlannerError as error:  # The table is only a summary, or has other names.
        raise UnmatchedPlanError(f"entries of `{path}` have moved") from error


def _shifted_lists(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield the path of each list in which an entry has another position than before."""
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in sorted(old.keys() & new.keys()):
            yield from _shifted_lists(old[key], new[key], f"{path}.{key}".lstrip("."))
    elif isinstance(old, list) and isinstance(new, list):
        old_order = list(map(_identity, old))
        new_order = list(map(_identity, new))
        kept = set(old_order) & set(new_order)
        pairs = zip(old_order, new_order, strict=False)
        if any(before != after and kept & {before, after} for before, after in pairs):
            yield path


def _identity(entry: Any) -> Hashable:
    """Return the name of a list's entry, or its two ends; `None` for a value such as a number."""
    if not isinstance(entry, Mapping):
        return entry if isinstance(entry, str) else None
    if "a" in entry:
        return frozenset((entry["a"], entry.get("b")))
    return entry.get("name") or (entry.get("from"), entry.get("to"))
