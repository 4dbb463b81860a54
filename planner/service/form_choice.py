"""Turns the goal and the limits of a form into the field `choose` of its study.

    Goal: Fewest cables           choose:
    Total time at most: 12 ms       minimise: cables
                                    at_most: {alpha_beta_time: 12 ms}

`forms.yaml` declares them like the other fields, with paths that start with `choose`.
"""

from collections.abc import Collection, Mapping
from typing import Any

from pydantic_core import PydanticCustomError

from planner.loading.words import quote
from planner.models.base.errors import refuse
from planner.models.base.field_errors import fix_of
from planner.service.form_axes import axis_name
from planner.service.forms import FormField, forms
from planner.studies.definition.values import threshold


def choose_of(
    problem: str, given: Mapping[str, Any], varied: Collection[str], axes: Collection[str]
) -> dict[str, Any]:
    """Return `choose` for the goal and limits that are `given` by label; raises `InputError`.

    `varied` has the labels of the fields with several values, and `axes` the names of their axes.
    """
    fields = forms()[problem]
    choose: dict[str, Any] = {}
    for label, value in given.items():
        if not varied:
            fix = "Give another field several values to choose from."
            raise refuse("axis-form", "there is only one case", fix, label)

        field = fields[label]
        if field.choices:
            choose |= _goal(value, label, fields, axes)
        else:
            _, side, metric = field.path.split(".")
            choose.setdefault(side, {})[metric] = _checked_limit(value, label, field)

    adverse = [label for label in varied if fields[label].is_adverse]
    if choose and adverse:
        choose["worst_over"] = [_own_axis(label, axes, blamed=label) for label in adverse]
    return choose


def _goal(
    goal: dict[str, str], label: str, fields: Collection[str], axes: Collection[str]
) -> dict[str, str]:
    """Return a goal such as `{minimise: Nodes}` with an axis in place of a field's label."""
    ((direction, name),) = goal.items()
    if name in fields:
        name = _own_axis(name, axes, blamed=label)
    return {direction: name}


def _own_axis(label: str, axes: Collection[str], blamed: str) -> str:
    """Return the name of the axis that varies a field on its own."""
    if axis_name(label) not in axes:
        message = f"the choice needs {quote(label)} to vary on its own"
        fix = f"Give {quote(label)} several values, and vary fewer of the other fields."
        raise refuse("axis-form", message, fix, blamed)
    return axis_name(label)


def _checked_limit(value: Any, label: str, field: FormField) -> Any:
    """Return a valid limit as it is; a study would check that of a figure only after solving."""
    try:
        threshold(value, field.unit)
    except PydanticCustomError as error:
        raise refuse(error.type, error.message(), fix_of(error), label) from None
    return value
