"""What is proved about the cases of a study, in words.

A bound or a proof of infeasibility is either verified without a solver, or only reported by one. A
bound with a *scope* is valid only for one class of plans. Cases with a feasible plan
are `optimal`, or else `feasible` with a gap to their bound, if they have one.
"""

from collections import Counter

from planner.results import shown
from planner.results.wording import plans_with
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.table import CaseTable

# The values of the exported column `proof`.
VERIFIED = "re-checked"
SOLVER_REPORTED = "solver's word"

UNPROVED = "not proved optimal"
"""What tables and plots call a case with the status `feasible`."""


def proof(entry: Entry) -> str | None:
    """Return how the bound or the infeasibility of a case is known; `None` if it has neither."""
    row = entry.row
    if row is None or row.is_outdated or (row.bound is None and row.status != "infeasible"):
        return None
    if row.bound_source == "solver" or (row.status == "infeasible" and not row.verified):
        return SOLVER_REPORTED
    return VERIFIED


def is_proved(entry: Entry) -> bool:
    """Return whether a case is optimal by a proof that was verified."""
    return entry.status == "optimal" and proof(entry) == VERIFIED


def method_changes(table: CaseTable) -> list[str]:
    """Return a clause for a title if a jump between cases may come from a change of method."""
    automatic = [entry for entry in table if entry.is_feasible and entry.labels["method"] == "auto"]
    methods = dict.fromkeys(entry.row.method for entry in automatic if entry.row)

    # An optimal value does not depend on the method that found it.
    if len(methods) < 2 or all(entry.status == "optimal" for entry in automatic):
        return []
    return [f"auto picked {' and '.join(methods)}"]


def proof_summary(table: CaseTable) -> str:
    """Return the line below a table, for example `all 3 plans are optimal and verified`."""
    feasible_rows = [entry.row for entry in table if entry.row and entry.is_feasible]
    total = len(feasible_rows)
    outdated_count = sum(row.is_outdated for row in feasible_rows)
    feasible_rows = [row for row in feasible_rows if not row.is_outdated]
    proved_count = sum(map(is_proved, table))
    open_gaps = [row.gap for row in feasible_rows if row.status != "optimal"]
    known_gaps = [gap for gap in open_gaps if gap is not None]
    largest_gap = shown.percent(max(known_gaps, default=0))
    reported_count = len(feasible_rows) - proved_count - len(open_gaps)

    # The table may show other metrics, of which nothing is proved.
    subject = f" for the {table.series().label}" if len(table.objectives) == 1 else ""
    counts = {
        f"optimal and verified{subject}": proved_count,
        f"optimal{subject} by a solver-reported bound": reported_count,
        f"feasible with a gap of at most {largest_gap}{subject}": len(known_gaps),
        "feasible without a bound": len(open_gaps) - len(known_gaps),
        "outdated": outdated_count,
    }
    clauses = [f"{_plans_are(count, total)} {words}" for words, count in counts.items() if count]
    if any(entry.status == "feasible" and proof(entry) == SOLVER_REPORTED for entry in table):
        clauses.append("some gaps are solver-reported")

    current_rows = [row for row in table.rows if not row.is_outdated]
    bounded_count = sum(row.bound is not None for row in current_rows)
    cases_per_scope = Counter(row.bound_scope for row in current_rows if row.bound_scope)
    for scope, count in cases_per_scope.items():
        clause = f"bounds are valid for {plans_with(scope)}"
        if count < bounded_count:
            clause = f"in {count:,} of {len(table.rows):,} cases, {clause}"
        clauses.append(clause)
    return "; ".join(clauses)


def _plans_are(count: int, total: int) -> str:
    """Return the subject and the verb of a clause on `count` of all plans."""
    if count < total:
        verb = "is" if count == 1 else "are"
        return f"{count:,} of {total:,} plans {verb}"
    if total == 1:
        return "the plan is"
    if total == 2:
        return "both plans are"
    return f"all {total:,} plans are"
