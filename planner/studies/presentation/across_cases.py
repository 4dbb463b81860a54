"""What the cases of a study say together: the best bound of each variant, and warnings.

A *variant* is one instance of the study. Cases that differ only in method or seed solve the same
variant, so a bound from one of them can tighten the gap of the others. Warnings are merged, so
that a study of many cases reports each kind once.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from planner.models.base.evaluation import PlanWarning
from planner.models.base.readable import counted
from planner.results.assessment import relative_gap
from planner.results.field_names import names_in
from planner.results.run_warnings import input_warnings
from planner.studies.presentation.entries import INPUT_WARNING_CODES, Entry
from planner.studies.presentation.table import CaseTable
from planner.studies.storage.rows import Row

MAX_LISTED_CASES = 5
"""The maximum number of cases that a warning lists by their numbers."""


def with_best_bounds(rows: Sequence[Row | None], variants: Sequence[object]) -> list[Row | None]:
    """Return the rows, each measured against the best bound that any method has for its variant.

    `rows` has the stored result of each case, or `None`, and `variants` the variant of each case.
    A bound with a `bound_scope` is valid for one class of plans, so only that scope can use it.
    """
    best_by_scope: dict[tuple[object, str | None], Row] = {}
    for variant, row in zip(variants, rows, strict=True):
        if row is not None and row.bound is not None and row.objective is not None:
            key = (variant, row.bound_scope)
            best_by_scope[key] = _with_preferred_bound([best_by_scope.get(key, row), row])

    def tightened(variant: object, row: Row | None) -> Row | None:
        # Only a `feasible` row, whose plan is not proved optimal, has a gap to tighten.
        if row is None or row.status != "feasible" or row.objective is None:
            return row

        for_all_plans = best_by_scope.get((variant, None))
        for_same_scope = best_by_scope.get((variant, row.bound_scope))
        candidates = [other for other in (for_all_plans, for_same_scope) if other is not None]
        if not candidates:
            return row

        # A row never gives up its own bound for a looser one, even if that is verified.
        donor = _with_preferred_bound(candidates)
        if _tightness(donor) <= _tightness(row):
            return row
        return replace(
            row,
            bound=donor.bound,
            bound_source=donor.bound_source,
            bound_scope=donor.bound_scope,
            gap=relative_gap(row.objective, donor.bound),
        )

    return list(map(tightened, variants, rows))


def _with_preferred_bound(rows: Sequence[Row]) -> Row:
    """Return the row with the tightest verified bound, or else the tightest solver-reported one."""
    verified = [row for row in rows if row.bound_source != "solver"]
    return max(verified or rows, key=_tightness)


def _tightness(row: Row) -> float:
    """Return the bound of a row, signed so that more is tighter."""
    if row.bound is None:
        return float("-inf")
    return row.bound if row.sense == "min" else -row.bound


def about_input(table: CaseTable, chosen: int | None) -> list[PlanWarning]:
    """Return the warnings that concern the input and not a plan, one per field.

    An example is that `cluster.pools[0].nodes: 6` has no effect beside `cluster.nodes: 3`. Stored
    warnings may be incomplete or no longer apply, so they are derived again from the instances.
    """
    case_by_field = {}
    for entry in table:
        if entry.row and entry.row.warnings:
            for warning in entry.row.warnings:
                if warning.code in INPUT_WARNING_CODES:
                    case_by_field[warning.field] = entry.number

    # Loading an instance is slow, so take a sample. The main case is last, so that its text wins.
    last_case = len(table) - 1
    main_case = 0 if chosen is None else chosen
    sample = dict.fromkeys([last_case, *case_by_field.values(), main_case])

    warning_by_field = {}
    for case in sample:
        if instance := table.study._instance_of(table[case].variant):
            for warning in input_warnings(instance):
                if warning.code in INPUT_WARNING_CODES:
                    warning_by_field[warning.field] = warning
    return list(warning_by_field.values())


def warnings(table: CaseTable, chosen: int | None) -> Iterator[PlanWarning]:
    """Yield the warnings about the plans of a study, merged by their code.

    First come those of the case that the study has `chosen`, if any. Each other code is reported
    once, with the message of the case whose objective is worst.
    """
    cases_by_code: dict[str, set[int]] = {}
    for entry in sorted(table, key=_cost, reverse=True):  # The worst case's codes come first.
        for warning in entry.warnings:
            cases_by_code.setdefault(warning.code, set()).add(entry.number)

    if chosen is not None:
        for stored in table[chosen].warnings:
            warning = _with_user_field_names(table, chosen, stored)
            # The code is removed, so that the loop below does not report it again.
            other_cases = cases_by_code.pop(warning.code, set()) - {chosen}
            subject = "The chosen case"
            if other_cases:
                subject += f", and similarly {counted(len(other_cases), 'other')}"
            yield warning.model_copy(update={"message": f"{subject}: {warning.message}"})

    for code, cases in cases_by_code.items():
        yield _merged_warning(table, code, sorted(cases))


def _merged_warning(table: CaseTable, code: str, cases: Sequence[int]) -> PlanWarning:
    """Return one warning for several cases: `2 of 9 cases (3, 7), for example case 7: ...`."""

    def warning_of(case: int) -> PlanWarning:
        return next(warning for warning in table[case].warnings if warning.code == code)

    worst_case = max(cases, key=lambda case: _cost(table[case]))
    example = warning_of(worst_case)
    subject = _cases(cases, len(table))
    if any(warning_of(case) != example for case in cases):
        subject += f", for example case {worst_case}"

    example = _with_user_field_names(table, worst_case, example)
    return PlanWarning(code=code, field=example.field, message=f"{subject}: {example.message}")


def _with_user_field_names(table: CaseTable, case: int, warning: PlanWarning) -> PlanWarning:
    """Return a warning that names fields as the user has written them in the instance."""
    names = names_in(table.study._instance_of(table[case].variant))
    return names.messages([warning])[0]


def _cost(entry: Entry) -> float:
    """Return the objective of a case, signed so that more is worse."""
    row = entry.row
    if row is None or row.objective is None:
        return float("-inf")
    return row.objective if row.sense == "min" else -row.objective


def _cases(numbers: Sequence[int], total: int) -> str:
    """Return some cases as the subject of a warning, as in `2 of 9 cases (3, 7)`."""
    if len(numbers) == 1:
        return f"Case {numbers[0]}"
    if len(numbers) == total:
        return f"All {total:,} cases"

    listed = ", ".join(map(str, numbers[:MAX_LISTED_CASES]))
    if len(numbers) > MAX_LISTED_CASES:
        listed += ", ..."
    return f"{len(numbers):,} of {total:,} cases ({listed})"
