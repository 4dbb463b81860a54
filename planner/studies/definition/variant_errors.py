"""Decides which errors of variants stop a study, and locates them in the study file.

With `spines: [0, 4]` and `leaves: [8, 16]`, each of the four values is a *level*, and each of the
four combinations is a *variant*. The level `spines = 0` is valid in none, so the error is located
there. A *scenario* is an axis whose levels, such as link failures, are computed from the instance
that the earlier axes give.

An invalid variant is tolerated if each of its levels also occurs in a valid variant, since only the
combination is then wrong. A study is refused if:

- a level is valid in no combination;
- a scenario could not generate its levels, because the axes before it gave an invalid instance;
- a later axis undoes an earlier one.
"""

import functools
from collections.abc import Iterable, Mapping, Sequence

from planner.loading.changes.overrides import Override
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at
from planner.loading.validation.notes import without_notes
from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError, refuse
from planner.studies.definition.cases import Base, Case, Variant, labels_by_axis

INPUT_ERRORS = {
    "axis-overwritten": (
        "A later axis overwrites everything that a value of an earlier axis sets.",
        "`link.bandwidth` as an axis, and among the fields of a named one",
        "Set the field on one axis, or `skip` the combination.",
    ),
}


def check_variants(
    document: Document,
    bases: Sequence[Base],
    cases: Sequence[Case],
    invalid: Mapping[Variant, InputError],
) -> None:
    """Raise `InputError` with all errors that stop the study.

    `document` is the study file. `invalid` has the error of each variant that could not be loaded,
    whose `findings` are its single validation errors.
    """
    variants_by_finding = _fatal_findings(cases, invalid)
    if not variants_by_finding:
        return

    varied_axes = [axis for axis, labels in labels_by_axis(cases).items() if len(labels) > 1]
    causes_in = functools.cache(lambda variant: _causing_axes(bases[variant.base], variant))
    located = (
        _located(document, finding, variants, varied_axes, causes_in(variants[0]).get(finding))
        for finding, variants in variants_by_finding.items()
    )
    raise InputError(document.report(located))


def _fatal_findings(
    cases: Sequence[Case], invalid: Mapping[Variant, InputError]
) -> dict[Finding, list[Variant]]:
    """Return the errors that stop a study, each with the variants that have it."""
    variants = dict.fromkeys(case.variant for case in cases)
    valid_levels: set[tuple[str, str]] = set()
    for variant in variants:
        if variant not in invalid:
            valid_levels |= _axes_and_labels(variant)

    variants_by_finding: dict[Finding, list[Variant]] = {}
    for variant in variants:
        if conflict := _axis_conflict(variant):
            error: InputError | None = conflict
        elif variant not in invalid:
            error = _scenario_error(variant)
        elif _axes_and_labels(variant).issubset(valid_levels):
            error = None  # Only the combination is wrong.
        else:
            error = invalid[variant]

        if error is not None:
            for finding in error.findings:
                variants_by_finding.setdefault(finding, []).append(variant)
    return variants_by_finding


def _axes_and_labels(variant: Variant) -> set[tuple[str, str]]:
    return {(axis, level.label) for axis, level in variant.levels.items()}


def _scenario_error(variant: Variant) -> InputError | None:
    """Return the error that kept a scenario from generating its levels.

    Later axes may have made the variant valid, but the scenario's cases are still missing.
    """
    return next(
        (level.scenario_error for level in variant.levels.values() if level.scenario_error), None
    )


def _axis_conflict(variant: Variant) -> InputError | None:
    """Return an error if a later axis undoes a level, whose label in the table would be false."""
    later_axis_of: dict[Path, str] = {}  # The axis that sets each path, among those seen so far.
    for axis, level in reversed(list(variant.levels.items())):
        # A scenario computes its values for the cluster as it is at that point. They take
        # precedence over the cluster, so a later change to the cluster would not reach them.
        cluster_axes = [name for path, name in later_axis_of.items() if path[0] == "cluster"]
        if level.is_from_scenario and level.changes and cluster_axes:
            cluster_axis = quote(cluster_axes[0])
            message = f"the axis {cluster_axis} changes the cluster after {quote(axis)} read it"
            fix = "Put the scenario after that axis."
            return refuse("axis-overwritten", message, fix, "cluster")

        # For each change, the path at which a later axis overwrites it, or `()` if none does.
        overwriting = [_enclosing_path(path, later_axis_of) for path, _ in level.changes]
        if overwriting and all(overwriting):
            later_axis = later_axis_of[overwriting[0]]
            message = f"the axis {quote(later_axis)} overwrites what {quote(axis)} has set"
            fix = "Set the field on one axis only, or `skip` the combination."
            return refuse("axis-overwritten", message, fix, format_path(overwriting[0]))

        # A scenario derives its values from those of earlier axes, so it does not undo them.
        if not level.is_from_scenario:
            later_axis_of |= {path: axis for path, _ in level.changes}
    return None


def _enclosing_path(path: Path, candidates: Iterable[Path]) -> Path:
    """Return the first candidate that is `path` or a prefix of it; `()` if there is none."""
    return next((other for other in candidates if path[: len(other)] == other), ())


def _causing_axes(base: Base, variant: Variant) -> dict[Finding, str]:
    """Apply the axes one by one, and return the axis with which each error first occurs.

    Comparing paths would not do: `links[a,b].capacity` may set the field `links[3].rate`.
    """
    axis_of: dict[Finding, str] = {}
    changes: list[Override] = []
    for axis, level in variant.levels.items():
        changes += level.changes
        try:
            with without_notes():
                base.changed(changes)
        except InputError as error:
            for finding in error.findings:
                axis_of.setdefault(finding, axis)
    return axis_of


def _located(
    document: Document,
    finding: Finding,
    variants: Sequence[Variant],
    varied_axes: Sequence[str],
    causing_axis: str | None,
) -> Finding:
    """Return an error that some variants have, located at the axis or level that causes it.

    `causing_axis` is `None` for an error that loading does not raise, such as a conflict of axes.
    """
    levels = variants[0].levels
    common_axes = []  # All these variants have the same level on them.
    setting_axes = []  # They set the field that has the error, or a section that contains it.
    for axis, level in levels.items():
        if all(variant.levels.get(axis) == level for variant in variants):
            common_axes.append(axis)
        if any(finding.path.startswith(format_path(path)) for path, _ in level.changes):
            setting_axes.append(axis)
    # The message names the levels that help to tell these variants from the others.
    named_axes = [axis for axis in common_axes if axis in varied_axes or axis in setting_axes]

    # Later axes override earlier ones, so without a known cause the last likely axis is blamed.
    likeliest_axes = setting_axes or named_axes or list(levels)
    blamed_axis = causing_axis or likeliest_axes[-1]
    place = levels[blamed_axis].place  # The path of that level in the study file.
    if blamed_axis not in common_axes:
        place = place[:2]  # The whole axis, `("axes", name)`, instead of one of its levels.

    message = finding.message
    if finding.path not in ("", blamed_axis):
        message = f"{finding.path}: {message}"
    if named_axes:
        values = ", ".join(f"{axis} = {quote(levels[axis].label)}" for axis in named_axes)
        message += f" (with {values})"
    fix = _with_brackets(finding.fix, written=at(document.data, place[:2]))
    return document.finding(finding.code, place, message, fix)


def _with_brackets(fix: str, written: object) -> str:
    """Suggest a list if an axis was `written` as one text with commas, such as `100G, 200G`."""
    if not isinstance(written, str) or "," not in written:
        return fix

    values = ", ".join(value.strip() for value in written.split(","))
    suggestion = f"For several values, write `[{values}]`."
    # Without a space after it, the comma may also be a decimal mark.
    return suggestion if ", " in written else f"{fix} {suggestion}"
