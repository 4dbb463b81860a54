"""Orders the columns of a wide CSV table, and refuses headings that do not fit the field.

A wide table has a column per expert, layer, slot or GPU, with headings such as `e0`, `e1`, `e2`.
`path` is the dotted name of the field, such as `workload.loads`.
"""

import itertools

from planner.models.expert_placement.input.array_checks import InvalidFieldError
from planner.models.expert_placement.input.tables import labels

_LAYER_FORMS = ("l#", "layer#")
"""Forms of headings that name a layer. A form has `#` for each number: `Layer_3` has `layer#`."""
_MAX_COLUMNS_SHOWN = 9
_LAYOUTS = (
    "Give the columns `token, layer, expert` or `layer, expert, count`, or one array row per line."
)


def order_columns(names: list[str], path: str) -> list[int]:
    """Return the order of a wide table's columns; refuse headings that do not fit the field."""
    # A distance matrix may be headed by host names instead of GPU numbers. If these names are not
    # sorted, their order is taken to be the user's order of ranks, and is kept.
    has_host_names = path.endswith("distance") and not labels.is_index(names[0])
    is_sorted = names == sorted(names)
    if has_host_names and not is_sorted:
        return list(range(len(names)))

    needs_experts = path.endswith(("loads", "transitions"))
    if needs_experts:
        _refuse_layer_columns(names, path)
    _refuse_combined_axes(names, path)

    order = labels.order_of(names)
    _check_column_numbers(names, order, path, allows_gaps=not needs_experts)
    return order


def unknown_layout(columns: list[str], path: str) -> InvalidFieldError:
    """Return the error for a table whose columns fit no layout."""
    message = f"the columns are {', '.join(columns[:_MAX_COLUMNS_SHOWN])}"
    return InvalidFieldError("sidecar-array", path, message, _LAYOUTS)


def _refuse_layer_columns(names: list[str], path: str) -> None:
    """Refuse a transposed table, which has a column per layer instead of one per expert."""
    if {labels.form_of(name) for name in names}.issubset(_LAYER_FORMS):
        message = f"`{names[0]}` names a layer, but the columns must be experts"
        raise InvalidFieldError("sidecar-array", path, message, "Transpose the table.")


def _refuse_combined_axes(names: list[str], path: str) -> None:
    """Refuse headings such as `layer0_expert1`, in which more than one number varies."""
    starts_with_layer = labels.form_of(names[0]).startswith(_LAYER_FORMS)
    if starts_with_layer and len(labels.varying_numbers(names)) > 1:
        message = f"`{names[0]}` to `{names[-1]}` combine two axes in the columns"
        raise InvalidFieldError("sidecar-array", path, message, _LAYOUTS)


def _check_column_numbers(
    names: list[str], order: list[int], path: str, *, allows_gaps: bool
) -> None:
    """Refuse numbered headings that repeat a number, or that skip one unless this is allowed."""
    numbers = labels.numbers_of(names)
    if not numbers:
        return

    for left, right in itertools.pairwise(order):
        both = f"`{names[left]}` and `{names[right]}`"
        if numbers[left] == numbers[right]:
            raise InvalidFieldError(
                "sidecar-array", path, f"{both} have the same number", "Keep one."
            )
        if not allows_gaps and numbers[right] > numbers[left] + 1:
            fix = "Give every expert a column, with 0 if it had no tokens."
            raise InvalidFieldError(
                "sidecar-array", path, f"a column is missing between {both}", fix
            )
