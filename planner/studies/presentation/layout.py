"""What follows the table of a study in every medium, and the whole answer as text and HTML."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from planner.models.base.errors import CapabilityError, InputError
from planner.results import html, shown
from planner.results.instance import known_instance, question_rows
from planner.results.outline import Row
from planner.results.wording import plans_with
from planner.studies.definition.labels import intact_cases
from planner.studies.presentation import views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.columns import proof
from planner.studies.presentation.effects import effects
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.headline import headline
from planner.studies.presentation.levels import NEAR, named
from planner.studies.presentation.sheet import Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import job_rows

MOST_REASONS = 3
"""Different reasons for cases without a plan that follow the table."""


class Question(NamedTuple):
    """The system and the workload of one case."""

    heading: str
    """Which case that is, as in `With 8 spines`; empty if all have the same instance."""
    rows: list[Row]


def question(answer: Answer) -> Question:
    """Return the system and the workload of a case with a plan."""
    table = answer.table
    example = answer.case
    if example is not None:  # With failures, it may be the worst one.
        example = intact_cases(table.study).get(example, example)
    entry = next((x for x in table if x.holds and example in (None, x.number)), table[0])
    try:  # A result has the choices of its preparation.
        instance = known_instance(table.result_of(entry.number))
    except (CapabilityError, InputError):
        instance = table.study._instance_of(entry.variant)
    if instance is None:
        return Question("", [])
    rows = job_rows(table, instance) or question_rows(instance)
    varied = [name for name in table.axes if name not in ("method", "seed")]
    changed = [name for name in varied if entry.labels[name] != table.intact.get(name)]
    if not (rows and varied):
        return Question("", rows)
    if not changed:
        return Question("Without a failure", rows)
    return Question(f"With {table.name_of(entry.number, changed)}", rows)


def facts(table: CaseTable, sheet: Sheet) -> list[Row]:
    """Return the labelled lines below a table: what its rows share, and what is proved."""
    rows = list(sheet.for_people().facts)
    rows += _reasons(table, "infeasible")
    rows += _reasons(table, "refused")
    if _has_helpful_failure(table):
        rows.append(("note", "removing a part can help here; the intact plan does not try that"))
    if any(entry.holds for entry in table):
        rows.append(("proof", _proof(table)))
    return rows


def _reasons(table: CaseTable, status: str) -> Iterator[Row]:
    """Yield the first few messages of the cases that have a status, each with its cases."""
    reasons: dict[str, list[int]] = {}
    for entry in table:
        if entry.status == status and entry.row and entry.row.message:
            reasons.setdefault(entry.row.message, []).append(entry.number)
    for reason, cases in list(reasons.items())[:MOST_REASONS]:
        first = table[cases[0]]
        text = _why_refused(table, first, reason) if status == "refused" else reason
        yield first.status_words, f"{named(table, cases, table.axes or ['method'])}: {text}"


def _why_refused(table: CaseTable, entry: Entry, message: str) -> str:
    """Return the first error of an invalid combination, or else the message of its method."""
    try:
        table.study._load(entry.variant)
    except InputError as error:
        found = error.findings[0]
        where = f"`{found.path}`: " if found.path else ""
        return f"{where}{found.message}. {found.fix} `skip` leaves a case out."
    return views.error_line(message)


def _has_helpful_failure(table: CaseTable) -> bool:
    """Return whether a failure beats an optimal intact plan, which looks impossible."""
    costs = views.eligible_costs(table, table.performances.figures[0])
    free = [axis for axis in table.axes if axis not in table.intact]
    for cases in grouped(table, free).values():
        best = min(costs[entry.number] for entry in cases)
        optima = (x for x in cases if table.is_intact(x.number) and x.status == "optimal")
        if not all(math.isclose(best, costs[x.number], rel_tol=NEAR) for x in optima):
            return True
    return False


def _proof(table: CaseTable) -> str:
    """Return for example `all 3 plans are optimal and verified`."""
    plans = [entry.row for entry in table if entry.row and entry.holds]
    total = len(plans)

    def subject(count: int) -> str:
        if count < total:
            return f"{count:,} of {total:,} plans {'is' if count == 1 else 'are'}"
        return {1: "the plan is", 2: "both plans are"}.get(total, f"all {total:,} plans are")

    proved = sum(map(views.is_proved, table))
    gaps = [row.gap for row in plans if row.status != "optimal"]
    known = [gap for gap in gaps if gap is not None]
    counts = {
        "optimal and verified": proved,
        "optimal by a solver-reported bound": total - proved - len(gaps),
        f"feasible with a gap of at most {shown.percent(max(known, default=0))}": len(known),
        "feasible without a bound": len(gaps) - len(known),
    }
    clauses = [f"{subject(count)} {words}" for words, count in counts.items() if count]
    if any(x.status == "feasible" and proof(x) == "solver's word" for x in table):
        clauses.append("some gaps are solver-reported")
    bounded = sum(row.bound is not None for row in table.rows)
    for scope, count in Counter(row.bound_scope for row in table.rows if row.bound_scope).items():
        which = f"in {count:,} of {len(table.rows):,} cases, " if count < bounded else ""
        clauses.append(f"{which}bounds are valid for {plans_with(scope)}")
    return "; ".join(clauses)


def findings(answer: Answer) -> dict[str, list[str]]:
    """Return the effect of each axis by metric, unless the headline and a grid show it."""
    table = answer.table
    is_ranked = answer.conclusion is not None and answer.conclusion.is_summary
    if not (answer.decision or is_ranked) and len(set(table.axes) - {"seed"}) <= 2:
        return {}
    found = {f"Effect on {each.label}": list(effects(table, each)) for each in answer.compared}
    return {topic: lines for topic, lines in found.items() if lines}


def notes(answer: Answer) -> list[str]:
    """Return the `findings` as sentences."""
    return [f"{topic}: {'; '.join(lines)}." for topic, lines in findings(answer).items()]


def as_text(answer: Answer) -> str:
    """Return the answer as `print` shows it."""
    sheet = answer.sheet().for_people()
    head, lines, left_out = sheet.text()
    asked = question(answer)
    paragraphs = [
        [headline(answer)],
        [sheet.title, *_aligned([head, *lines]), left_out],
        _aligned(facts(answer.table, sheet)),
        [f"warning: {each}" for each in answer.warnings],
        notes(answer),
        [asked.heading and f"{asked.heading}:", *_aligned(asked.rows)],
    ]
    return "\n\n".join("\n".join(filter(None, each)) for each in paragraphs if any(each))


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]


def as_html(answer: Answer) -> str:
    """Return the answer as a notebook shows it."""
    sheet = answer.sheet().for_people()
    head, lines, left_out = sheet.text()
    title = ": ".join(filter(None, [answer.table.study.name, sheet.title]))
    caption = " ".join([f"{title}.", left_out, *notes(answer)]).strip()
    asked = question(answer)
    parts = [
        html.lead(headline(answer), answer.warnings),
        html.table(head, lines, caption),
        html.facts(facts(answer.table, sheet)),
        html.lead(asked.heading, ()) if asked.heading else "",
        html.facts(asked.rows),
    ]
    return "".join(parts)
