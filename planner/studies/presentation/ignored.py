"""Detection of axes that the model ignores: they leave the instance equal, or set unused fields."""

from collections.abc import Sequence

from planner.loading.documents.paths import Path, parse_path
from planner.studies.definition.definition import Definition
from planner.studies.presentation.entries import Entry


def why_ignored(study: Definition, axis: str, groups: Sequence[Sequence[Entry]]) -> str | None:
    """Return why the model ignores an axis in all of some `sweeps`; `None` if it uses it."""
    reason = None
    for cases in groups:
        identities = {entry.row and entry.row.id for entry in cases}
        # A limit of `choose` makes the cases equal whose own limit is looser, which is no error.
        is_same = len(identities) == 1 and None not in identities and not study.solver_limits
        reason = _why_unused(study, axis, cases)
        if reason is None and not is_same:
            return None
        reason = reason or "all its values give the same instance"
    return reason


def _why_unused(study: Definition, axis: str, cases: Sequence[Entry]) -> str | None:
    levels = filter(None, (entry.variant.levels.get(axis) for entry in cases))
    paths = dict.fromkeys(path for level in levels for path, _ in level.changes)
    if not paths:
        return None
    reason = None
    for entry in cases:
        instance = study._instance_of(entry.variant)
        unused = list(instance._unused()) if instance else []
        for path in paths:
            reason = next((why for field, why in unused if _is_inside(path, field)), None)
            if reason is None:
                return None
    return reason


def _is_inside(path: Path, field: str) -> bool:
    steps, _ = parse_path(field)
    pairs = zip(steps, path, strict=False)
    return len(steps) <= len(path) and all(step in ("*", own) for step, own in pairs)
