"""Reads the keys `skip`, `only` and `baseline` of a study, which refer to cases by their labels.

    skip: [{spines: 2, method: ecmp}]
    only: [{spines: 2}, {spines: 4}]
    baseline: {spines: 2}

Each mapping is a pattern, which matches the cases that have these labels on these axes.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from planner.loading.documents.paths import Path
from planner.studies.definition.cases import Case, labels_by_axis, resolved
from planner.studies.definition.errors import ErrorCollector
from planner.studies.definition.fields import Fields

Where = Callable[[Mapping[str, str]], bool]
"""A user's filter, which is given the labels of a case by axis."""


def select_cases(
    cases: Sequence[Case], fields: Fields, where: Where | None, errors: ErrorCollector
) -> list[Case]:
    """Return the cases that pass `skip`, `only` and `where`, numbered from 0 again.

    Raises `InputError` if no case is left.
    """
    axes = labels_by_axis(cases)

    def read_patterns(key: str) -> list[dict[str, str]]:
        patterns = [
            read_pattern(written, (key, index), fields, axes, errors)
            for index, written in enumerate(getattr(fields, key))
        ]
        return [pattern for pattern in patterns if pattern is not None]

    skip = read_patterns("skip")
    only = read_patterns("only")

    def is_selected(labels: Mapping[str, str]) -> bool:
        if _matches_any(labels, skip):
            return False
        if only and not _matches_any(labels, only):
            return False
        return where is None or where(labels)

    selected = [case for case in cases if is_selected(case.labels)]
    if not selected:
        errors.add("case-unknown", ("skip",), "no case is left", "Relax `skip` or `only`.")
        errors.raise_if_any()
    return [replace(case, number=number) for number, case in enumerate(selected)]


def read_pattern(
    written: Mapping[str, Any],
    place: Path,
    fields: Fields,
    axes: Mapping[str, Sequence[str]],
    errors: ErrorCollector,
) -> dict[str, str] | None:
    """Return a pattern in the study's own labels; `None` if it is invalid.

    `place` is its place in the study file, and `axes` has the labels of each valid axis.
    """
    # An axis that is written but invalid has been reported already, and needs no second error.
    if any(name in fields.axes and name not in axes for name in written):
        return None
    pattern = None
    with errors.catching():
        pattern = resolved(written, axes, errors.document, place)
    return pattern


def _matches_any(labels: Mapping[str, str], patterns: Sequence[Mapping[str, str]]) -> bool:
    return any(pattern.items() <= labels.items() for pattern in patterns)
