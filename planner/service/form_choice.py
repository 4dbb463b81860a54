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
from planner.service.bodies import Filled
from planner.service.form_axes import axis_name
from planner.service.forms import FormField, forms
from planner.studies.definition.figures import WEIGHTED_SUM
from planner.studies.definition.values import threshold

_NEEDS = {
    WEIGHTED_SUM: ("Price per switch", "Price per cable"),
    "cost": ("Training tokens", "Price per GPU-hour"),
    "duration": ("Training tokens",),
    "gpu_hours": ("Training tokens",),
}
"""The optional fields without which no case has a value in a metric."""
_UNPRICED = ("Servers", "NICs per server", "NIC rate", "Leaf-spine link rate")
"""The fields that change what a fabric costs, but not the numbers of its switches and cables."""


def choose_of(
    problem: str, given: Mapping[str, Any], varied: Collection[str], axes: Collection[str]
) -> dict[str, Any]:
    """Return `choose` for the goal and limits that are `given` by label; raises `InputError`.

    `varied` has the labels of the fields with several values, and `axes` the names of their axes.
    """
    fields = forms()[problem]
    choose: dict[str, Any] = {}
    for label, value in given.items():
        if not axes:
            fix = "Give another field several values to choose from."
            raise refuse("axis-form", "there is only one case", fix, label)

        field = fields[label]
        if field.choices:
            choose |= _goal(value, label, fields, axes)
        else:  # A limit, or a weight of the goal.
            _, key, metric = field.path.split(".", maxsplit=2)
            choose[key] = choose.get(key, {}) | {metric: _checked_number(value, label, field)}

    adverse = [label for label in varied if fields[label].is_adverse]
    if choose and adverse:
        choose["worst_over"] = [_own_axis(label, axes, blamed=label) for label in adverse]
    return choose


def _goal(
    goal: dict[str, Any], label: str, fields: Collection[str], axes: Collection[str]
) -> dict[str, Any]:
    """Return a goal such as `{minimise: Nodes}` with an axis in place of a field's label."""
    ((direction, name),) = goal.items()
    if isinstance(name, str) and name in fields:
        name = _own_axis(name, axes, blamed=label)
    return {direction: name}


def _own_axis(label: str, axes: Collection[str], blamed: str) -> str:
    """Return the name of the axis that varies a field on its own."""
    if axis_name(label) not in axes:
        message = f"the choice needs {quote(label)} to vary on its own"
        fix = f"Give {quote(label)} several values, and vary fewer of the other fields."
        raise refuse("axis-form", message, fix, blamed)
    return axis_name(label)


def _checked_number(value: Any, label: str, field: FormField) -> Any:
    """Return a valid limit or price as it is; a study checks some limits only after solving."""
    try:
        number = threshold(value, field.unit)
    except PydanticCustomError as error:
        raise refuse(error.type, error.message(), fix_of(error), label) from None
    if number < 0:
        raise refuse("out-of-range", f"{quote(value)} is negative", "Give at least 0.", label)
    return value


def check_needs(filled: Filled, choose: Mapping[str, Any]) -> None:
    """Refuse a goal or a limit that lacks a value or a price; raises `InputError`."""
    goal = choose.get("minimise")
    if isinstance(goal, dict):
        goal = WEIGHTED_SUM
        for label in _UNPRICED:
            if len(filled.get(label, ())) > 1:
                fix = "Give one value, and ask again with the prices of each other one."
                raise refuse("axis-form", "the prices would ignore this difference", fix, label)

    for metric in (goal, *choose.get("at_most", ())):
        for label in _NEEDS.get(metric or "", ()):
            if "" in filled.get(label, [""]):
                fix = "Fill it in, or change them."
                raise refuse("missing-key", "the goal or a limit needs this value", fix, label)
