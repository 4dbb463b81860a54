"""Turns the error of an instance into one of the form: at a field, and in the form's words."""

from collections.abc import Callable, Iterator, Sequence

from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError, refuse
from planner.service.form_training import form_fix
from planner.service.forms import Case, forms, visible

FindingsOf = Callable[[Case], Sequence[Finding]]
"""Returns the errors of the instance that a case gives."""


def form_error(
    problem: str, case: Case, finding: Finding, varied: Sequence[str], findings_of: FindingsOf
) -> InputError:
    """Return the error of a case; `varied` has the fields in which valid cases differ from it."""
    fields = forms()[problem]
    case = visible(problem, case) | case

    # The loader reports a missing input at the field that needs it.
    for label, field in fields.items():
        if case.get(label) == "" and finding.fix == f"Give `{field.path}`.":
            needing = _named_field(problem, case, finding)
            message = f"this is needed with {quote(needing)}"
            return refuse("missing-key", message, f"Fill it in, or clear {quote(needing)}.", label)

    label = _named_field(problem, case, finding)
    label = label or next(_causes(problem, case, finding, findings_of), "")

    # The value behind a choice is valid in itself, so a part of it conflicts with another field.
    is_inside_choice = label and finding.path.startswith(f"{fields[label].path}[")
    if is_inside_choice:
        others = [each for each in _causes(problem, case, finding, findings_of) if each != label]
        if others:
            values = [quote(f"{each}: {case[each]}") for each in (label, *others)]
            message = f"{values[0]} cannot be combined with {' and '.join(values[1:])}"
            return refuse(finding.code, message, "Change or remove one of these values.", label)

    fix = form_fix(finding.fix)
    if varied and label not in varied:
        # All cases share the field, so a value that suits this one may break the others.
        removed = " or ".join(f"{quote(case[name])} from {quote(name)}" for name in varied)
        fix = f"Remove {removed}. For that case alone: {fix}"
    return refuse(finding.code, finding.message, fix, label)


def _named_field(problem: str, case: Case, finding: Finding) -> str:
    """Return the label of the field at which an error is reported, or "" if there is none."""
    fields = forms()[problem]
    for label in visible(problem, case):
        path = fields[label].path
        if finding.path in (label, path) or finding.path.startswith(f"{path}["):
            return label
    return ""


def _causes(problem: str, case: Case, finding: Finding, findings_of: FindingsOf) -> Iterator[str]:
    """Yield the labels of the edited fields with whose default the error disappears."""
    fields = forms()[problem]

    # Resetting a switch also drops the fields that depend on it, so switches are tried last.
    switches = {label for field in fields.values() for label in field.unless}
    for label in sorted(reversed(visible(problem, case)), key=switches.__contains__):
        default = fields[label].value
        if case[label] != default and finding not in findings_of(case | {label: default}):
            yield label
