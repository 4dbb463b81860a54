"""A result as text: the headline, its table and warnings, the plan, and the question."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from planner.api.answer import answer_of, closing_rows, metric_rows, next_commands
from planner.cli import show
from planner.formats.applicable import MainExport
from planner.results import shown
from planner.results.headline import further_reasons
from planner.results.instance import known_instance
from planner.results.messages import bottleneck_text, violations_of
from planner.results.outline import Row, Section

if TYPE_CHECKING:
    from planner.api.sharding_alternatives import Fix
    from planner.models.base.evaluation import Reason, Violation
    from planner.results.result import Result

MOST_ROWS = 20
"""Rows of violations and reasons that are shown; `--json` gives them all."""

_CLUSTER = re.compile(r"(?<=node of )(`[^`]+`)|\[\d+\](?=\.gpu\.link_bandwidth)")
"""What differs between the warnings about the GPU links of several clusters."""
_COLOURS = {"optimal": "green", "feasible": "green", "unknown": "yellow"}


def result(found: "Result", *, all_metrics: bool = False, is_new: bool = False) -> None:
    """Write the answer of a result to stdout; with `all_metrics` every metric replaces the plan."""
    answer = answer_of(found, is_short=True, is_new=is_new)
    colour = _COLOURS.get(found.status, "red")
    if answer.warnings and colour == "green":
        colour = "yellow"
    show.wrapped(answer.headline, colour=colour)
    _table(answer.comparison)
    if answer.comparison.rows and answer.warnings:
        show.line()
    warnings(answer.warnings)
    faster(answer.faster)
    violations(found.problem, violations_of(found))
    reasons(further_reasons(found))
    fixes(answer.fixes)

    # Notes on the instance went to stderr when it was read.
    instance = known_instance(found)
    printed = () if instance is None else instance.origin.notes
    answer = replace(answer, notes=[note for note in answer.notes if note not in printed])

    if all_metrics:
        labels = {label for label, _ in answer.metrics}
        facts(
            [(label, text) for label, text in metric_rows(found, every=True) if label not in labels]
        )
        answer = replace(answer, plan=Section(""))
    elif answer.plan.head:
        _table(answer.plan, may_hide_columns=True)
    facts(closing_rows(answer))


def next_steps(
    export: MainExport | None, file: Path, data: Path | None, *, explains: bool = False
) -> None:
    """Write the commands for a saved result to stderr, unwrapped so that they can be copied."""
    for command in next_commands(export, file, data, explains=explains):
        click.echo(f"next: {show.plain(command)}", err=True)


def warnings(found: Sequence[object]) -> None:
    """Write warnings, one paragraph each; they belong directly under a headline."""
    alike: dict[str, list[str]] = {}
    for text in map(str, found):
        alike.setdefault(_CLUSTER.sub("", text), []).append(text)
    for first, *others in alike.values():
        names = ", ".join(name for text in others for name in _CLUSTER.findall(text) if name)
        show.wrapped(first + f" The same holds for {names}." * bool(names), "warning: ", indent=2)


def violations(
    problem: str | None, found: "Sequence[Violation]", title: str = "Violations:"
) -> None:
    """Write what is broken, one line each, after an empty line."""
    rows = [
        f"[{x.code}] {x.constraint}: {x.where}{shown.excess(problem, x, ' ({})')}" for x in found
    ]
    _rows(title, rows)


def reasons(found: "Sequence[Reason]") -> None:
    """Write why there is no plan, one line each, after an empty line."""
    rows = [f"[{one.code}] {one.constraint}, {one.where}: {one.message}" for one in found]
    _rows("Why:", rows)


def fixes(found: "Sequence[Fix]") -> None:
    """Write the changes that have a plan; options stay unwrapped, to be copied."""
    for fix in found:
        _suggestion(f"It fits {fix.label}", fix.usage)


def faster(found: "Fix | None") -> None:
    """Write the faster layout of a sharding, if it has one."""
    if found:
        _suggestion(found.label, found.usage)


def _suggestion(sentence: str, usage: str) -> None:
    show.line()
    show.wrapped(f"{sentence}:")
    click.echo(f"  {show.plain(usage)}")


def binding(found: "Sequence[Reason]") -> None:
    """Write what binds a plan, one line each, after an empty line."""
    _rows("Bottlenecks:", [bottleneck_text(one) for one in found])


def _table(section: Section, *, may_hide_columns: bool = False) -> None:
    """Write a table of an answer after an empty line, if it has rows."""
    if not section.rows:
        return
    show.line()
    numeric = [at for at, kind in enumerate(section.classes()) if kind == "n"]
    drop = None if may_hide_columns else ()
    show.table(section.head, section.rows, right=numeric, drop=drop, is_plain=True)
    if section.note:
        show.line()
        show.wrapped(section.note)


def facts(rows: Sequence[Row]) -> None:
    """Write labelled rows after an empty line, if there are any."""
    if rows:
        show.line()
        show.facts(rows)


def _rows(title: str, rows: Sequence[str]) -> None:
    if not rows:
        return
    show.line()
    show.line(title)
    for row in rows[:MOST_ROWS]:
        show.wrapped(row, "  ", indent=4)
    if len(rows) > MOST_ROWS:
        show.line(f"  ... and {len(rows) - MOST_ROWS} more; --json lists all")
