"""Compiles the constraints of an instance to sparse matrices, and finds their input errors."""

import math
from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from pydantic_core import PydanticCustomError

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.artefacts import Plan
from planner.models.base.errors import Issue, PicklableError, repeated
from planner.models.base.field_errors import field_error, fix_of
from planner.models.base.instance import Instance
from planner.models.base.numbers import number_text
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.base.quantities import LARGEST, PERCENT, parse
from planner.models.constraints.fields import Constraint, Exclusion, Selector, Term, constraints_of
from planner.models.constraints.rule import INTEGER_DECIMALS, Rule
from planner.models.descriptions.selection import Selection
from planner.models.topologies.naming import Naming, suggest

MAX_TERMS = 2_000_000
"""The most cells that one constraint may select."""

INPUT_ERRORS = {
    "constraint-unknown-name": (
        "A constraint names a quantity, column or label that does not exist.",
        "`sum: rates`",
        "Use the nearest name, which the message gives.",
    ),
    "constraint-unsupported": (
        "No method can meet such a constraint here, or it has too many terms.",
        "`sum: rate` with `budget.matching`",
        "Use the alternative in the message.",
    ),
}

Place = tuple[str | int, ...]
"""A path within one constraint."""


class _InvalidConstraintError(PicklableError):
    """The first input error of a constraint."""

    def __init__(self, code: str, place: Place, message: str, fix: str) -> None:
        super().__init__(message)
        self.code, self.place, self.message, self.fix = code, place, message, fix


def rules_of(
    instance: Instance, quantities: Sequence[PlanQuantity], plan: Plan | None = None
) -> list[Rule]:
    """Return the rules of a validated instance, without those that are off.

    Give the `plan` to which they will be applied, since its shape may decide their rows.
    """
    if plan is not None:
        quantities = [each.for_plan(plan) if each.for_plan else each for each in quantities]
    return [_compile(instance, quantities, each) for each in constraints_of(instance)]


def constraint_issues(instance: Instance, quantities: Sequence[PlanQuantity]) -> Iterator[Issue]:
    """Yield the first error of each constraint; the instance's other fields must be valid."""
    constraints: Sequence[Constraint] = getattr(instance, "constraints", ()) if quantities else ()
    yield from repeated(("constraints",), (each.name for each in constraints))

    for index, constraint in enumerate(constraints):
        try:
            rule = _compile(instance, quantities, constraint)
            if refusal := rule.quantity.refuses_rule(rule):
                raise _InvalidConstraintError("constraint-unsupported", (), *refusal)
        except _InvalidConstraintError as error:
            place = ("constraints", index, *error.place)
            yield Issue(code=error.code, loc=place, message=error.message, fix=error.fix)


def _compile(
    instance: Instance, quantities: Sequence[PlanQuantity], constraint: Constraint
) -> Rule:
    from scipy.sparse import csr_array

    quantity = _quantity(instance, quantities, constraint)
    cells = quantity.cells(instance)
    lower, upper = _limits(instance, constraint, quantity, cells)
    is_homogeneous = all(limit == 0 or math.isinf(limit) for limit in (lower, upper))
    if refusal := quantity.refuses(instance, is_homogeneous):
        raise _InvalidConstraintError("constraint-unsupported", ("sum",), *refusal)

    # List the selected cells of all terms, one after the other.
    selections = _selections(constraint, cells)
    cell = np.concatenate(selections)
    term = np.repeat(np.arange(len(selections)), [len(each) for each in selections])
    groups, row = _groups(constraint, cells, cell)
    if cells.is_of_one_plan and constraint.for_each and not len(cell):
        lower, upper = -math.inf, math.inf

    # Cells that share an entry count once in each term and row.
    shape = (len(selections), len(groups), cells.entry.max(initial=0) + 1)
    keys = np.sort(np.ravel_multi_index((term, row, cells.entry[cell]), shape))
    distinct = keys[np.diff(keys, prepend=-1) > 0]  # The hashing of `np.unique` is far slower.
    term, row, entry = np.unravel_index(distinct, shape)
    if quantity.summed_only_by and len(entry) > len(groups):
        message = f"`{constraint.name}` adds up several values of `{quantity.name}`"
        fix = f"To limit each of them, write `for_each: {quantity.summed_only_by}`."
        raise _InvalidConstraintError("constraint-unsupported", (), message, fix)

    factors = np.array([each.times for each in constraint.terms or (Term(),)])
    matrix = csr_array(
        (factors[term], (row, entry)), shape=(len(groups), cells.entry.max(initial=-1) + 1)
    )
    return Rule(
        constraint=constraint,
        quantity=quantity,
        cells=cells,
        matrix=matrix,
        groups=groups,
        lower=lower,
        upper=upper,
        has_empty_term=not all(map(len, selections)),
    )


def _quantity(
    instance: Instance, quantities: Sequence[PlanQuantity], constraint: Constraint
) -> PlanQuantity:
    """Return the quantity of a constraint, if it takes a constraint of this form."""
    by_name = {quantity.name: quantity for quantity in quantities}
    if (named := by_name.get(constraint.sum)) and named.narrowed:
        by_name[named.name] = named.narrowed(instance, constraint)

    # A homogeneous constraint is the easiest, so these refusals hold whatever the limits are.
    refusals = {name: each.refuses(instance, True) for name, each in by_name.items()}
    refusal = refusals.get(constraint.sum)
    if all(refusals.values()):  # Correcting a name would not help.
        refusal = refusal or next(iter(refusals.values()))
    if refusal:
        raise _InvalidConstraintError("constraint-unsupported", ("sum",), *refusal)

    if constraint.sum not in by_name:
        raise _unknown("quantity", constraint.sum, list(by_name), ("sum",))
    quantity = by_name[constraint.sum]

    # Which columns the cells have may depend on those that are named, so check the names first.
    for place, name in _named_columns(constraint):
        if name not in quantity.columns:
            raise _unknown("column", name, list(quantity.columns), place)

    _check_form(quantity, constraint)
    return quantity


def _named_columns(constraint: Constraint) -> Iterator[tuple[Place, str]]:
    yield from ((("where", name), name) for name in constraint.where)
    yield from ((("for_each",), name) for name in constraint.for_each)


def _check_form(quantity: PlanQuantity, constraint: Constraint) -> None:
    """Refuse the limits and factors that a quantity does not take."""

    def unsupported(place: Place, message: str, fix: str) -> _InvalidConstraintError:
        return _InvalidConstraintError("constraint-unsupported", place, message, fix)

    only_upper = f"`{quantity.name}` takes only an upper limit"
    for field in ("at_least", "equals"):
        if quantity.only_upper_limits and field in constraint.limits:
            raise unsupported((field,), only_upper, f"Remove `{field}`, and give `at_most`.")

    has_sums = quantity.columns and not quantity.summed_only_by
    if constraint.terms and not has_sums:
        raise unsupported(("terms",), f"`{quantity.name}` has no weighted sums", "Remove `terms`.")

    for index, term in enumerate(constraint.terms):
        place = ("terms", index, "times")
        if quantity.only_upper_limits and term.times < 0:
            raise unsupported(place, only_upper, "Use only positive factors.")
        if quantity.is_integer and round(term.times, INTEGER_DECIMALS) != term.times:
            message = f"a factor on `{quantity.name}` has at most {INTEGER_DECIMALS} decimals"
            raise unsupported(place, message, "Round it, or scale all factors and limits alike.")


def _limits(
    instance: Instance, constraint: Constraint, quantity: PlanQuantity, cells: Cells
) -> tuple[float, float]:
    """Return the lower and the upper limit in base units."""
    limits = {}
    for field, written in constraint.limits.items():
        try:
            if cells.dimension is None:
                limits[field] = _bare_limit(written, constraint.sum)
            elif cells.dimension is PERCENT:
                limits[field] = _share_limit(written, quantity)
            else:
                limits[field] = parse(written, cells.dimension, normalised=instance.is_normalised)
        except PydanticCustomError as error:
            raise _located(error, (field,)) from None

    lower = limits.get("equals", limits.get("at_least", -math.inf))
    upper = limits.get("equals", limits.get("at_most", math.inf))
    if lower > upper:
        message = f"`at_least: {constraint.at_least}` is above `at_most: {constraint.at_most}`"
        raise _InvalidConstraintError("constraint-limits", ("at_least",), message, "Swap them.")
    return lower, upper


def _bare_limit(written: float | str, quantity: str) -> float:
    """Return the limit of a quantity without a unit; raises a field error."""
    number = _number(str(written))
    if number is None:
        message = f"`{str(written)[:60]}` is not a limit for `{quantity}`, which has no unit here"
        raise field_error("quantity-syntax", message, "Write a bare number, such as `3`.")
    return number


def _share_limit(written: float | str, quantity: PlanQuantity) -> float:
    """Return a limit such as `0.8` or `80 %`; raises a field error."""
    digits, percent_sign, rest = str(written).partition("%")
    number = _number(digits)
    if number is None or rest.strip():
        message = f"`{str(written)[:60]}` is not a share"
        raise field_error("quantity-syntax", message, "Write it as in `0.8` or `80 %`.")
    if percent_sign:
        return number / 100

    # Only a sum of shares is likely to be so large; a single one has lost its sign.
    if quantity.summed_only_by and number >= 2:
        raise field_error("out-of-range", f"`{written}` is above 1", f"Write `{written} %`.")
    return number


def _number(text: str) -> float | None:
    """Return the finite number that a text writes, or `None`."""
    digits = number_text(text)
    return float(digits) if digits is not None and abs(float(digits)) <= LARGEST else None


def _selections(constraint: Constraint, cells: Cells) -> list[IntArray]:
    """Return the cells of each term; a constraint without `terms` has one."""
    is_common = _selected_cells(constraint.where, cells, ("where",))
    masks = [
        is_common & _selected_cells(term.where, cells, ("terms", index, "where"))
        for index, term in enumerate(constraint.terms or (Term(),))
    ]

    count = sum(int(is_selected.sum()) for is_selected in masks)
    if count > MAX_TERMS:
        message = f"`{constraint.name}` has {count:,} terms, more than {MAX_TERMS:,}"
        fix = "Select fewer labels in `where`."
        raise _InvalidConstraintError("constraint-unsupported", (), message, fix)
    return [np.flatnonzero(is_selected) for is_selected in masks]


def _selected_cells(where: Mapping[str, Selector], cells: Cells, place: Place) -> BoolArray:
    """Return which cells have a selected label in every column of `where`."""
    is_selected = np.ones(len(cells.entry), dtype=bool)
    for name, selector in where.items():
        column = _column(cells, name, (*place, name))
        if isinstance(selector, Exclusion):
            is_wanted = ~_selected_labels(selector.excluded, name, column, (*place, name, "not"))
        else:
            is_wanted = _selected_labels(selector, name, column, (*place, name))
        is_selected &= is_wanted[column.of_cell]
    return is_selected


def _selected_labels(patterns: Sequence[str], name: str, column: Column, place: Place) -> BoolArray:
    """Return which labels match any of the patterns, of which each must match some."""
    is_selected = np.zeros(len(column.labels), dtype=bool)
    selection = Selection(column.labels, column.aliases, column.fallbacks)
    for pattern in patterns:
        try:
            matches = selection.of(pattern)
            unknown = selection.first_unknown(pattern) if matches else pattern
        except PydanticCustomError as error:
            raise _located(error, place) from None

        if unknown is not None:
            raise _unknown(name, unknown, [*column.aliases, *column.labels], place)
        is_selected[matches] = True
    return is_selected


def _groups(constraint: Constraint, cells: Cells, cell: IntArray) -> tuple[IntArray, IntArray]:
    """Return the labels of each row, as in `Rule.groups`, and the row of each listed cell."""
    columns = [_column(cells, name, ("for_each",)) for name in constraint.for_each]
    if not columns or not len(cell):  # An empty sum is 0, as on a link that has failed.
        return np.zeros((1, 0), dtype=np.int64), np.zeros_like(cell)

    # One number for each combination of labels sorts many times faster than their rows.
    shape = [len(column.labels) for column in columns]
    keys = np.ravel_multi_index([column.of_cell[cell] for column in columns], shape)
    distinct_keys, row = np.unique(keys, return_inverse=True)
    return np.column_stack(np.unravel_index(distinct_keys, shape)), row


def _column(cells: Cells, name: str, place: Place) -> Column:
    if name not in cells.columns:
        raise _unknown("column", name, list(cells.columns), place)
    return cells.columns[name]


def _unknown(kind: str, name: str, known: Sequence[str], place: Place) -> _InvalidConstraintError:
    fix = suggest(name, Naming(known, "")) if known else "Remove it: this quantity has none."
    if name.startswith(("!", "^", "not ")):  # The nearest name would mean the opposite.
        fix = "To exclude labels, write `{not: LABELS}`."
    message = f"there is no {kind} `{name[:200]}`"
    return _InvalidConstraintError("constraint-unknown-name", place, message, fix)


def _located(error: PydanticCustomError, place: Place) -> _InvalidConstraintError:
    return _InvalidConstraintError(error.type, place, error.message(), fix_of(error))
