"""Detection of the axes of a study that the model ignores.

An axis is ignored if all its values give the same instance, or if it sets only fields that the
instance declares unused. Equal results along such an axis are no finding, so the answer says why.

A *sweep* is a group of cases that differ only in the axis.
"""

from collections.abc import Iterable, Iterator, Sequence

from planner.loading.changes.entries import NoEntryError, selected_paths
from planner.loading.documents.paths import Path, parse_path
from planner.models.base.instance import Instance
from planner.results.run_warnings import unused_fields
from planner.studies.definition.cases import DESCRIPTIVE_FIELDS
from planner.studies.definition.definition import Definition
from planner.studies.presentation.entries import Entry

SAME_INSTANCE = "all its values give the same instance"
"""This reason shows nothing about the model, since the values may be equal: 10 km and 10000 m."""


def why_ignored(study: Definition, axis: str, sweeps: Sequence[Sequence[Entry]]) -> str | None:
    """Return why the model ignores an axis in all these sweeps; `None` if one of them uses it."""
    reason = None
    for sweep in sweeps:
        reason = _why_unused(study, axis, sweep)
        if reason is None and not _have_same_instance(study, sweep):
            return None
        reason = reason or SAME_INSTANCE
    return reason


def _have_same_instance(study: Definition, sweep: Sequence[Entry]) -> bool:
    """Return whether all cases have run and share one stored row, as equal instances do."""
    # A limit that the study passes to the solver replaces every looser limit on an axis. Cases can
    # then be equal although the model uses the axis.
    if study.solver_limits:
        return False

    row_ids = {entry.row.id if entry.row else None for entry in sweep}
    return len(row_ids) == 1 and None not in row_ids


def _why_unused(study: Definition, axis: str, sweep: Sequence[Entry]) -> str | None:
    """Return a reason if every field that the axis sets is unused in every case, or else `None`."""
    axis_values = filter(None, (entry.variant.levels.get(axis) for entry in sweep))
    changed_paths = dict.fromkeys(path for value in axis_values for path, _ in value.changes)
    if not changed_paths:
        return None
    if all(path[0] in DESCRIPTIVE_FIELDS for path in changed_paths):
        return "it only describes the instance"

    reason = None
    for entry in sweep:
        instance = study._instance_of(entry.variant)
        if instance is None:
            return None
        unused = list(unused_fields(instance))
        for path in _with_positions(instance, changed_paths):
            reason = next((why for field, why in unused if _is_inside(path, field)), None)
            if reason is None:
                return None
    return reason


def _with_positions(instance: Instance, paths: Iterable[Path]) -> Iterator[Path]:
    """Yield the paths with positions in place of names and `[*]`, where the input has them."""
    for path in paths:
        try:
            yield from list(selected_paths(instance._written, path))
        except NoEntryError:  # The written form omits bulky lists.
            yield path


def _is_inside(path: Path, field: str) -> bool:
    """Return whether a path leads to a field or into it. A `*` in the field matches any step."""
    field_steps, _ = parse_path(field)
    if len(field_steps) > len(path):
        return False
    pairs = zip(field_steps, path, strict=False)
    return all(field_step in ("*", path_step) for field_step, path_step in pairs)
