"""Results as HTML tables, for Jupyter."""

import re
from collections.abc import Iterable, Iterator, Sequence
from html import escape

from planner.models.base.errors import PlannerError
from planner.results import shown
from planner.results.headline import headline
from planner.results.messages import reasons_of, violations_of
from planner.results.outline import Outline
from planner.results.plan_table import cells, plan_table
from planner.results.records import BoundedObjective, ResultRecord
from planner.results.wording import reported_by, source_words, status_words

MAX_ROWS = 12
"""Rows of the plan, of violations and of reasons that are shown."""


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], caption: str = "") -> str:
    """Return an HTML table; every cell is escaped, `None` is left empty."""
    texts = [[cell_text(cell) for cell in row] for row in rows]
    # Notebooks right-align every cell, which suits only numbers.
    first = [next(filter(None, column), "") for column in zip(*texts, strict=True)]
    styles = [' style="text-align: left"' if text[:1].isalpha() else "" for text in first]
    styles = styles or [""] * len(columns)

    def line(cells: Sequence[str], tag: str) -> str:
        marked = zip(cells, styles, strict=True)
        return "".join(f"<{tag}{style}>{escape(cell)}</{tag}>" for cell, style in marked)

    body = "".join(f"<tr>{line(row, 'td')}</tr>" for row in texts)
    top = f"<caption>{escape(caption)}</caption>" if caption else ""
    head = f"<thead><tr>{line(columns, 'th')}</tr></thead>"
    return f"<table>{top}{head}<tbody>{body}</tbody></table>"


def lead(text: str, warnings: Sequence[object]) -> str:
    """Return a headline with its warnings below it, escaped."""
    warned = "".join(f"<p><b>Warning.</b> {_with_code(str(each))}</p>" for each in warnings)
    return f"<p><b>{_with_code(text)}</b></p>{warned}"


def outline_html(outline: Outline) -> str:
    """Return an outline as paragraphs and tables."""
    metrics = [(each.label, each.value, "; ".join(each.details)) for each in outline.metrics]
    question = "<br>".join(map(escape, outline.question))
    parts = [
        lead(outline.headline, outline.warnings),
        f"<p>{question}</p>",
        table(("",) * 3, metrics),
    ]
    for section in (*outline.answer, *outline.basis):
        head, rows = section.head or ("", ""), section.rows
        if section.details:
            head = (*head, "layout", "command")
            rows = [
                (*x, section.details[at], section.commands[at] or "") for at, x in enumerate(rows)
            ]
        parts += [table(head, rows, section.title), f"<p>{_with_code(section.note)}</p>"]
    return "".join(parts)


def _with_code(text: str) -> str:
    """Return a text escaped, with backticked spans as code."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


def cell_text(value: object) -> str:
    """Return the text of a table cell."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return shown.number(value) if isinstance(value, int | float) else str(value)


def result_table(result: ResultRecord) -> str:
    """Return the headline, warnings, the first rows of the plan, what is wrong, and the proof."""
    parts = [lead(headline(result), result.warnings), _plan(result)]
    if result.violations:
        violations = [
            (each.code, each.constraint, each.where, shown.excess(result.problem, each, "{}"))
            for each in violations_of(result)
        ]
        parts.append(table(("violation", "constraint", "where", "amount"), violations[:MAX_ROWS]))
    if result.why:
        why = [(reason.constraint, reason.where, reason.message) for reason in reasons_of(result)]
        parts.append(table(("why", "where", ""), why[:MAX_ROWS]))
    values = list(_value_rows(result))
    columns = ("", "value", "bound", "source") if values else ()
    status = status_words(result.status, result.bound_scope)
    checked = "verified" if result.verified else "not verified"
    caption = f"{result.instance.name}: {status}, {checked} [{result.method}]"
    return "".join([*parts, table(columns, values, caption)])


def _value_rows(result: ResultRecord) -> Iterator[tuple[str | None, ...]]:
    """Yield objectives with their bounds, then the main metrics."""
    for position, objective in enumerate(result.objectives):
        unit = shown.objective_unit(result.problem, objective)
        digits = shown.MORE_DIGITS if position == 0 else shown.DIGITS
        value, bound = (
            None if each is None else shown.quantity(each, unit, digits)
            for each in (objective.value, objective.bound)
        )
        if position == 0 and value is not None:
            value = shown.predicted(objective, result.problem, result.metrics)
            bound = bound and shown.judged(
                objective.bound, result.problem, objective, result.metrics
            )
        yield (
            shown.label_in(result.problem, objective.name),
            value,
            bound,
            _source(objective, result),
        )
    if result.solver_bound is not None:
        bound = shown.judged(result.solver_bound, result.problem, result.objective)
        yield "", None, bound, reported_by(result.solver_bound_by)
    if result.checked_bound is not None:
        bound = shown.judged(result.checked_bound, result.problem, result.objective)
        yield "", None, bound, "certificate"
    for label, text in shown.metrics(result):
        yield label, text, None, None


def _plan(result: ResultRecord) -> str:
    """Return the first rows of the plan; nothing where there is none to be shown."""
    try:
        plan = plan_table(result)
    except PlannerError:
        return ""
    headings, rows, _ = cells(plan.head(MAX_ROWS))
    more = ""
    if len(plan) > MAX_ROWS:
        more = f"first {MAX_ROWS} of {len(plan):,} {plan.entity}; `to_frame()` has them all"
    notes = ". ".join(note for note in (more, plan.unlisted) if note)
    return table(headings, rows, notes) if rows else ""


def _source(objective: BoundedObjective, result: ResultRecord) -> str | None:
    source = objective.bound_source
    if source is None:
        return None
    words = "solver-reported" if source == "solver" else source
    return source_words(words, None if result.is_optimal else result.bound_scope)
