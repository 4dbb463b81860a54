"""Prints a result as text: the headline, a comparison table, warnings, and the plan.

`planner.api.answer` decides what the answer says; this module lays it out for a terminal. The
functions for single sections, such as `violations`, also serve `explain`, `verify` and `recertify`.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from planner.api.answer import answer_of, closing_rows, metric_rows
from planner.api.next_steps import next_commands
from planner.cli import show
from planner.formats.applicable import MainExport
from planner.results import shown
from planner.results.headline import further_reasons
from planner.results.instance import known_instance
from planner.results.messages import bottleneck_text, violations_of
from planner.results.outline import Row, Section

if TYPE_CHECKING:
    from planner.api.sharding_alternatives.fix import Fix
    from planner.models.base.evaluation import Reason, Violation
    from planner.results.result import Result

MOST_ROWS = 20
"""The maximum number of violations or reasons that are shown; `--json` gives them all."""

# These match `east` and `[0]` in "GPUs in a node of `east` ... `clusters[0].gpu.link_bandwidth`".
_CLUSTER_NAME = re.compile(r"(?<=node of )`[^`]+`")
_CLUSTER_INDEX = re.compile(r"\[\d+\](?=\.gpu\.link_bandwidth)")
_COLOURS = {"optimal": "green", "feasible": "green", "unknown": "yellow"}


def result(solved: "Result", *, all_metrics: bool = False, is_new: bool = False) -> None:
    """Write the answer of a result to stdout.

    With `all_metrics`, a list of every metric replaces the plan. `is_new` says that the result was
    just solved: its time then includes the baselines, and advice is left to the caller.
    """
    answer = answer_of(solved, is_short=True, is_new=is_new)
    colour = _COLOURS.get(solved.status, "red")
    if answer.warnings and colour == "green":  # These warnings could change the decision.
        colour = "yellow"
    show.wrapped(answer.headline, colour=colour)

    _table(answer.comparison)
    if answer.comparison.rows and answer.warnings:
        show.line()
    warnings(answer.warnings)
    faster(answer.faster)
    violations(solved.problem, violations_of(solved))
    reasons(further_reasons(solved))  # Causes of infeasibility that the headline does not give.
    fixes(answer.fixes)

    # Notes on the instance went to stderr when it was read, so they are not repeated.
    instance = known_instance(solved)  # It is `None` if its data files are missing.
    printed_notes = () if instance is None else instance.origin.notes
    answer = replace(answer, notes=[note for note in answer.notes if note not in printed_notes])

    # The output ends in labelled rows, the `closing_rows`. They have the main metrics, and the
    # summary of a plan that is too long for a table.
    plan_fits_table = bool(answer.plan.head)
    if all_metrics:
        main_labels = {label for label, _ in answer.metrics}
        all_rows = metric_rows(solved, every=True)
        facts([(label, text) for label, text in all_rows if label not in main_labels])
        answer = replace(answer, plan=Section(""))  # An empty section hides the plan.
    elif plan_fits_table:
        _table(answer.plan, may_hide_columns=True)
    facts(closing_rows(answer))


def next_steps(
    export: MainExport | None, file: Path, data: Path | None, *, explains: bool = False
) -> None:
    """Write the commands for a saved result to stderr, unwrapped so that they can be copied.

    They are the plan's main `export` if it has one, `explain` if `explains`, and `report`. `file`
    is the result, and `data` the folder of its data files.
    """
    for command in next_commands(export, file, data, explains=explains):
        click.echo(f"next: {show.plain(command)}", err=True)


def warnings(messages: Sequence[object]) -> None:
    """Write warnings, one paragraph each; those that differ only in their cluster are merged."""
    groups: dict[str, list[str]] = {}
    for text in map(str, messages):
        without_cluster = _CLUSTER_INDEX.sub("", _CLUSTER_NAME.sub("", text))
        groups.setdefault(without_cluster, []).append(text)

    for paragraph, *repeats in groups.values():
        other_clusters = [name for text in repeats for name in _CLUSTER_NAME.findall(text)]
        if other_clusters:
            paragraph += f" The same holds for {', '.join(other_clusters)}."
        show.wrapped(paragraph, "warning: ", indent=2)


def violations(
    problem: str | None, entries: "Sequence[Violation]", title: str = "Violations:"
) -> None:
    """Write violated constraints, one line each, after an empty line."""
    lines = []
    for violation in entries:
        amount = shown.excess(problem, violation, " ({})")  # Such as " (2 GiB)", or empty.
        lines.append(f"[{violation.code}] {violation.constraint}: {violation.where}{amount}")
    _titled_list(title, lines)


def reasons(entries: "Sequence[Reason]") -> None:
    """Write why there is no plan, one line each, after an empty line."""
    lines = [
        f"[{reason.code}] {reason.constraint}, {reason.where}: {reason.message}"
        for reason in entries
    ]
    _titled_list("Why:", lines)


def fixes(changes: "Sequence[Fix]") -> None:
    """Write the changes that would make an infeasible instance feasible."""
    for fix in changes:
        _suggestion(f"It fits {fix.label}", fix.usage)


def faster(alternative: "Fix | None") -> None:
    """Write the parallel layout that would be faster than a sharding plan, if there is one."""
    if alternative:
        _suggestion(alternative.label, alternative.usage)


def _suggestion(sentence: str, usage: str) -> None:
    """Write a sentence, and below it a command or its options, unwrapped for copying."""
    show.line()
    show.wrapped(f"{sentence}:")
    click.echo(f"  {show.plain(usage)}")


def bottlenecks(entries: "Sequence[Reason]") -> None:
    """Write the binding constraints of a plan, one line each, after an empty line."""
    _titled_list("Bottlenecks:", [bottleneck_text(reason) for reason in entries])


def _table(section: Section, *, may_hide_columns: bool = False) -> None:
    """Write a table of an answer after an empty line, if it has rows."""
    if not section.rows:
        return
    show.line()
    # A column of numbers has the class "n".
    numeric = [index for index, kind in enumerate(section.classes()) if kind == "n"]
    # `drop` lists the columns that a narrow terminal may hide; `None` means all but the first.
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


def _titled_list(title: str, lines: Sequence[str]) -> None:
    if not lines:
        return
    show.line()
    show.line(title)
    for line in lines[:MOST_ROWS]:
        show.wrapped(line, "  ", indent=4)
    if len(lines) > MOST_ROWS:
        show.line(f"  ... and {len(lines) - MOST_ROWS} more; --json lists all")
