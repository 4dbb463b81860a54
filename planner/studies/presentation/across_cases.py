"""What the cases of a study say together: the best bound of each variant, and warnings."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from planner.models.base.evaluation import PlanWarning
from planner.models.base.readable import counted
from planner.results.assessment import relative_gap
from planner.results.field_names import names_in
from planner.results.run_warnings import input_warnings
from planner.studies.presentation.entries import ABOUT_INPUT, Entry
from planner.studies.presentation.table import CaseTable
from planner.studies.storage.rows import Row

WARNINGS = {
    "figures-changed": (
        "Some cases were solved with catalog data or cost models that have since changed.",
        "a corrected data sheet of a GPU",
        "Run the study again.",
    ),
}

LISTED = 5
"""Cases that a warning lists by number."""


def with_best_bounds(rows: Sequence[Row | None], variants: Sequence[object]) -> list[Row | None]:
    """Return the rows, each measured against the best bound that any method has for its variant.

    As in `compare`, a verified bound is preferred to a solver-reported one, and a bound for one
    class of plans applies to that class only.
    """
    best: dict[tuple[object, str | None], Row] = {}
    for variant, row in zip(variants, rows, strict=True):
        if row is not None and row.bound is not None and row.objective is not None:
            key = (variant, row.bound_scope)
            best[key] = max(best.get(key, row), row, key=_preference)

    def measured(variant: object, row: Row | None) -> Row | None:
        if row is None or row.status != "feasible" or row.objective is None:
            return row
        valid = (best.get((variant, scope)) for scope in (None, row.bound_scope))
        donor = max(filter(None, valid), key=_preference, default=row)
        if _tightness(donor) <= _tightness(row):
            return row
        return replace(
            row,
            bound=donor.bound,
            bound_source=donor.bound_source,
            bound_scope=donor.bound_scope,
            gap=relative_gap(row.objective, donor.bound),
        )

    return list(map(measured, variants, rows))


def _tightness(row: Row) -> float:
    if row.bound is None:
        return float("-inf")
    return row.bound if row.sense == "min" else -row.bound


def _preference(row: Row) -> tuple[bool, float]:
    return row.bound_source != "solver", _tightness(row)


def about_input(table: CaseTable, chosen: int | None) -> list[PlanWarning]:
    """Return one warning for each replaced default or overruled size of the cases.

    A row may predate the warning, or come from a file of the other version, so cases are loaded.
    """
    stored = ((each, x.number) for x in table if x.row for each in x.row.warnings or ())
    warned = {each.field: number for each, number in stored if each.code in ABOUT_INPUT}
    sample = dict.fromkeys([len(table) - 1, *warned.values(), chosen or 0])
    instances = filter(None, (table.study._instance_of(table[case].variant) for case in sample))
    found = (each for instance in instances for each in input_warnings(instance))
    return list({each.field: each for each in found if each.code in ABOUT_INPUT}.values())


def warnings(table: CaseTable, chosen: int | None) -> Iterator[PlanWarning]:
    """Yield the warnings of the chosen case, then one per code with the worst case's message."""
    entries = table.entries

    def as_written(case: int, warning: PlanWarning) -> PlanWarning:
        names = names_in(table.study._instance_of(table[case].variant))
        return names.messages([warning])[0]

    if outdated := [entry.number for entry in entries if entry.is_outdated]:
        message = (
            f"{_cases(outdated, len(entries))}: shown as stored, but the built-in data or "
            "cost models behind the `instance` have changed since. Run the study again to "
            "update them."
        )
        yield PlanWarning(code="figures-changed", field="instance", message=message)
    by_code: dict[str, dict[int, PlanWarning]] = {}
    for entry in sorted(entries, key=_cost, reverse=True):
        for warning in entry.warnings:
            by_code.setdefault(warning.code, {}).setdefault(entry.number, warning)
    of_chosen = [] if chosen is None else [as_written(chosen, x) for x in entries[chosen].warnings]
    for warning in of_chosen:
        others = len(by_code.pop(warning.code, {}).keys() - {chosen})
        which = "The chosen case"
        if others:
            which += f", and similarly {counted(others, 'other')}"
        yield warning.model_copy(update={"message": f"{which}: {warning.message}"})
    for code, by_case in by_code.items():
        number, worst = next(iter(by_case.items()))
        worst = as_written(number, worst)
        example = "" if len(set(by_case.values())) == 1 else f", for example case {number}"
        message = f"{_cases(sorted(by_case), len(entries))}{example}: {worst.message}"
        yield PlanWarning(code=code, field=worst.field, message=message)


def _cost(entry: Entry) -> float:
    """Return the objective of a case, signed so that more is worse."""
    row = entry.row
    if row is None or row.objective is None:
        return float("-inf")
    return row.objective if row.sense == "min" else -row.objective


def _cases(numbers: Sequence[int], total: int) -> str:
    if len(numbers) == 1:
        return f"Case {numbers[0]}"
    if len(numbers) == total:
        return f"All {total:,} cases"
    listed = ", ".join(map(str, numbers[:LISTED])) + (", ..." if len(numbers) > LISTED else "")
    return f"{len(numbers):,} of {total:,} cases ({listed})"
