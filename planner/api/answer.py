"""The answer to a question: one formatted record that terminal, notebook, page and report show."""

import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from html import escape
from pathlib import Path

from planner.api.sharding_alternatives import FasterLayout, Fix, faster_layout, fixes_of
from planner.formats.applicable import MainExport, main_export
from planner.models.base.errors import PlannerError
from planner.models.base.readable import Aside
from planner.models.base.table import Table
from planner.results import html, shown
from planner.results.caveats import caveat_rows, decisive_warnings
from planner.results.comparison import MAX_BASELINES, comparison_table, practices_of
from planner.results.headline import further_reasons
from planner.results.instance import known_instance, question_rows
from planner.results.messages import is_outdated
from planner.results.outline import Outline, Row, Section, asides, under, without_asides
from planner.results.performance import declares_figures, headline_parts
from planner.results.plan_table import cells, plan_table
from planner.results.proof import proof_rows
from planner.results.result import Result

SHORT_PLAN = 8
"""Rows up to which a plan is listed, even if its problem can summarise it."""
LONG_PLAN = 32
"""Rows above which a plan is never listed."""
MOST_COUNTED = 10_000
"""Rows up to which the values of a plan's columns are counted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """A result in reading order. Each row is a label and a text."""

    headline: str
    """The decision, and its gain over current practice."""
    comparison: Section
    """The plan, the best possible and current practice; the last column holds their notes."""
    warnings: Sequence[str]
    """Those that could change the decision."""
    plan: Section
    """The table of a short plan, or without `head` the rows that summarise a long one."""
    metrics: Sequence[Row]
    """The problem's further rows on the plan."""
    question: Sequence[Row]
    """The system and the workload, with the defaults that decided the plan."""
    proof: Sequence[Row]
    """What is proved, and what ran."""
    notes: Sequence[str]
    fixes: Sequence[Fix] = ()
    """Without a plan, the nearest changes that have one."""
    faster: FasterLayout | None = None
    """For a sharding, a much faster layout of `train`."""


def answer_of(result: Result, *, is_short: bool = False, is_new: bool = False) -> Answer:
    """Return what every view says of a result.

    A short answer leaves the rest to `explain`. The time of a new one includes the comparison,
    and it does not wait for `fixes` and `faster`, which need further searches.
    """
    warnings = decisive_warnings(result)
    is_current = not is_outdated(warnings)
    plan = _plan(result) if is_current else Section("Plan")
    question, metrics = _own_rows(result)

    answer = Answer(
        headline=result.headline,
        comparison=comparison_table(result),
        warnings=[str(each) for each in warnings],
        plan=plan,
        metrics=metrics if is_current else [],
        question=question,
        proof=proof_rows(result, result._memo.seconds if is_new else 0.0),
        notes=_notes(result),
        fixes=() if is_new else fixes_of(result),
        faster=faster_layout(result) if is_current and not is_new else None,
    )
    return _shortened(answer) if is_short else answer


def answer_text(result: Result) -> str:
    """Return the short answer as text of 80 columns, for `print`."""
    from planner.api.training.summary.text import text

    answer = answer_of(result, is_short=True)
    why = under("why", (f"{each.where}: {each.message}" for each in further_reasons(result)))
    why += under("fits", (f"{each.label}: {each.usage}" for each in answer.fixes))
    sections = [Section("", rows=[*why, *closing_rows(answer)])]
    if answer.plan.head:  # With `details`, all columns are aligned.
        sections.insert(0, replace(answer.plan, details=[""] * len(answer.plan.rows)))

    outline = Outline(answer.headline, answer.warnings, (), (), sections, (), answer.comparison)
    body = text(outline).rstrip()
    if answer.faster:  # The command stays unwrapped, to be copied.
        body += f"\n\n{textwrap.fill(answer.faster.label + ':', 80)}\n  {answer.faster.usage}"
    return body


def closing_rows(answer: Answer) -> list[Row]:
    """Return the labelled rows that follow the tables: the plan, the question, and what ran."""
    overview = [] if answer.plan.head else [(label, text) for label, text in answer.plan.rows]
    notes = under("notes", answer.notes)
    return [*overview, *answer.metrics, *answer.question, *answer.proof, *notes]


def left_out(result: Result) -> list[Row]:
    """Return the rows that the short answer leaves to `explain`, apart from the proof."""
    answer = answer_of(result, is_new=True)
    return asides(closing_rows(replace(answer, proof=())))


def next_commands(
    export: MainExport | None, file: Path, data: Path | None = None, *, explains: bool = False
) -> list[str]:
    """Return the commands for the exports, `explain` and the report; `data` has data files."""
    source = [f"./{file}" if str(file).startswith("-") else str(file)]
    source += ["--data", str(data)] if data else []
    commands = []
    if export:
        options = ["--option", "example=true"] if export.is_example else []
        for name, value in export.options.items():
            options += ["--option", f"{name}={value}"]
        commands.append(["export", export.format, *source, "-o", export.file, *options])
        for name, output in export.companions.items():
            commands.append(["export", name, *source, "-o", output])
    if explains:
        commands.append(["explain", *source])
    return [shlex.join(["planner", *words]) for words in (*commands, ["report", *source])]


def answer_html(result: Result) -> str:
    """Return the answer for a notebook, where the next steps are Python calls."""
    answer = answer_of(result, is_short=True)
    plan, export = answer.plan, main_export(result)
    options = ', options={"example": True}' if export and export.is_example else ""
    if export and export.options:
        options = f", options={dict(export.options)}"
    calls = [f'pl.export(result, "{export.format}", "{export.file}"{options})'] if export else []
    if export:
        for name, output in export.companions.items():
            calls.append(f'pl.export(result, "{name}", "{output}")')
    code = "\n".join([*calls, "pl.report(result)"])
    parts = [
        html.lead(answer.headline, answer.warnings, answer.comparison),
        _faster_html(answer.faster) if answer.faster else "",
        html.failure_tables(result),
        html.facts([(f"fits {fix.label}", fix.usage) for fix in answer.fixes]),
        html.section_table(plan) if plan.head else "",
        html.facts(closing_rows(answer)),
        f"<pre>{escape(code)}</pre>",
    ]
    return "".join(parts)


def _faster_html(faster: FasterLayout) -> str:
    return html.facts([("faster", f"{faster.label}: `{faster.usage}`")])


def metric_rows(result: Result, *, every: bool = False) -> list[Row]:
    """Return the later objectives, the main metrics or `every` one, and sampled statistics."""
    rows = []
    for objective in result.objectives[1:]:
        unit = shown.objective_unit(result.problem, objective)
        text = shown.quantity(objective.value, unit)
        if objective.bound is not None:
            text += f" (bound {shown.quantity(objective.bound, unit)})"
        rows.append((shown.label_in(result.problem, objective.name), text))
    rows += shown.metrics(result, every=every)
    for method, baseline in result.baselines.items():
        for name, text in shown.spreads(baseline.metrics, baseline.objective).items():
            rows.append((f"{method} {shown.label_in(result.problem, name)}", text))
    return rows


def _shortened(answer: Answer) -> Answer:
    plan = answer.plan
    if not plan.head:
        plan = replace(plan, rows=without_asides(plan.rows))
    return replace(
        answer,
        plan=plan,
        metrics=without_asides(answer.metrics),
        question=without_asides(answer.question),
        proof=without_asides(answer.proof),
        notes=[note for note in answer.notes if not isinstance(note, Aside)],
    )


def _notes(result: Result) -> list[str]:
    """Return the method's notes; a variant that lost cannot change the decision."""
    notes = [note for note in result.provenance.notes if not note.startswith("auto picked")]
    return [Aside(note) if note.startswith("auto also tried") else note for note in notes]


def _own_rows(result: Result) -> tuple[list[Row], list[Row]]:
    """Return the problem's rows on the question, and those on the plan."""
    parts = headline_parts(result)
    question, metrics = _training(result) or (_question(result), [])

    # A problem with figures of its own describes a feasible plan in rows of its own.
    is_described = parts is not None and declares_figures(result.problem)
    if not (is_described or metrics):
        metrics = metric_rows(result)

    details = parts.details if parts else ()
    return [*question, *caveat_rows(result)], [*metrics, *details, *_further_baselines(result)]


def _further_baselines(result: Result) -> list[Row]:
    """Return the baselines that the table does not list."""
    if (performance := result.performance) is None:
        return []
    texts = []
    for practice in practices_of(performance, headline_parts(result))[MAX_BASELINES:]:
        value = shown.figure_text(result.problem, performance.figure, practice.value)
        texts.append(Aside(f"{practice.description}: {value}"))
    return under("baselines", texts)


def _question(result: Result) -> list[Row]:
    instance = known_instance(result)
    return [] if instance is None else question_rows(instance)


def _training(result: Result) -> tuple[list[Row], list[Row]] | None:
    """Return the question and the metrics as `train` words them, for a job that it can describe."""
    if result.problem != "heterogeneous_training":
        return None
    from planner.api.training.summary import assumptions, key_metrics, text, words

    if (instance := key_metrics.summarised_instance(result)) is None:
        return None
    iteration = key_metrics.shown_iteration(result, instance.view)
    question = [
        *under("job", words.head_lines(instance, iteration)),
        *under("assumed", assumptions.assumptions(instance)),
    ]
    metrics = list(text.metric_rows(key_metrics.key_metrics(result, iteration)))
    if iteration is not None and result.value is not None:
        metrics = [*words.setting_rows(iteration), *metrics]
    return question, metrics


def _plan(result: Result) -> Section:
    try:
        table = plan_table(result)
    except PlannerError:  # There is no plan, or its data files are missing.
        return Section("Plan")
    parts = headline_parts(result)
    summary = parts.overview if parts and len(table) > SHORT_PLAN else ()
    if summary or len(table) > LONG_PLAN:
        rows = list(summary or _value_counts(table))
        listing = f"The export `table` lists {len(table):,} {table.entity}."
        return Section("Plan", rows=[*rows, ("whole plan", Aside(listing) if summary else listing)])
    if not len(table):
        return Section("Plan")
    head, listed, _ = cells(table)
    return Section("Plan", head, listed, note=table.unlisted and f"{table.unlisted}.")


def _value_counts(table: Table) -> Iterator[Row]:
    """Yield for each column the range of its numbers, or the counts of its commonest texts."""
    if len(table) > MOST_COUNTED:
        return
    head, rows, numeric = cells(table)
    columns = [column for column in table.columns if column.is_shown]
    for at, texts in enumerate(zip(*rows, strict=True)):
        counts = Counter(text for text in texts if text != shown.NOTHING)
        if at in numeric and counts:
            # Missing numbers are NaN, which sorts last.
            order = columns[at].values.argsort()[: counts.total()]
            yield head[at], " to ".join(dict.fromkeys([texts[order[0]], texts[order[-1]]]))
        elif len(counts) < counts.total():
            commonest = [f"{text} ({count:,})" for text, count in counts.most_common(shown.LISTED)]
            more = len(counts) - len(commonest)
            yield head[at], "; ".join(commonest) + (f"; {more:,} more" if more else "")
