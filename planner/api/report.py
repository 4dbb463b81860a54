"""The HTML report of a result: headline, plan, proof, plots, and how to reproduce it.

The *leading* sections answer the question, and come before most of the plots. The *further*
sections come after the plots. A section without rows or a listing is left out.

The text comes from an `Answer`, which holds a result's rows of labels and texts in reading order.
For a training plan, the summary of `planner train` (an `Outline`) takes the place of most of it.
"""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from planner.api.answer import Answer, answer_of, metric_rows
from planner.api.explain import explain
from planner.api.next_steps import next_commands
from planner.catalog import get
from planner.formats.applicable import main_export
from planner.formats.yaml_writer import instance_text
from planner.loading.changes.written import unabridged
from planner.pictures import pictures_of
from planner.pictures.page import Report, page
from planner.results import shown
from planner.results.outline import Outline, Section
from planner.results.plan_table import cells, plan_table
from planner.results.proof import proof_rows
from planner.results.result import Result

PLAN_ROWS = 500
"""The largest number of rows of a plan that a report lists."""
SOLVE_FLAGS = ("method", "time_limit", "gap", "workers")
"""The recorded options that have their own flag in `planner solve`; others need `--option`."""


def result_report(result: Result) -> Report:
    """Return the report of a result; raises `InputError` if its data files are missing."""
    answer = answer_of(result)
    training = _training_outline(result)
    reasons = _reasons(result, answer, is_folded=training is not None)

    leading: list[Section]
    if training is not None:
        leading = []
        further = [reasons, _plan(result, "Stages")]
    else:
        leading = _answer_sections(answer)
        further = []
        # The comparison sets the plan beside the best possible and current practice.
        if answer.comparison.rows:
            further.append(reasons)
        else:  # There is no feasible plan to compare, so the reasons are the answer.
            leading.insert(0, reasons)

        # The answer only summarises a long plan, in rows without column headings (`head`).
        if answer.plan.rows and not answer.plan.head:
            further.append(_plan(result, "Whole plan"))

    # The listing is the input as the user wrote it, with bulky fields restored from `data`.
    written = unabridged(result.instance.written, result.instance.data)
    further += [
        _baselines(result),
        Section("All metrics", rows=metric_rows(result, every=True), is_folded=True),
        Section("Instance", listing=instance_text(written), is_folded=True),
        Section(
            "Provenance",
            rows=list(_provenance(result)),
            listing=_reproduction_commands(result),
            is_folded=training is not None,
        ),
    ]

    summary = training or answer
    return page(
        title=result.instance.name,
        kind="Training plan" if training else get(result.problem).title,
        headline=summary.headline,
        description=result.instance.data.get("description"),
        leading=[*leading, _export(result)],
        comparison=answer.comparison,
        warnings=summary.warnings,
        outline=training,
        draw=lambda: pictures_of(result),
        opening=1,  # One plot comes before the leading sections.
        sections=further,
    )


def _reasons(result: Result, answer: Answer, *, is_folded: bool) -> Section:
    """Return the bottlenecks, violations or causes of infeasibility, and the changes that help."""
    rows = []
    # For a data-parallel sharding, `faster` may be a much faster plan with other parallelism.
    if answer.faster:
        rows.append(("data parallelism", f"{answer.faster.label}: `{answer.faster.usage}`"))
    for reason in explain(result).reasons:
        if reason.constraint.startswith("metrics."):  # It names no field of the user's instance.
            rows.append((reason.where, reason.message))
        else:
            rows.append((f"`{reason.constraint}` {reason.where}", reason.message))
    rows += [(f"It fits {fix.label}", fix.usage) for fix in answer.fixes]

    if result.violations:
        title = "Violations"
    elif result.has_plan:
        title = "Bottlenecks"
    else:
        title = "Why there is no plan"
    return Section(title, rows=rows, is_folded=is_folded)


def _training_outline(result: Result) -> Outline | None:
    """Return the summary that `planner train` would show, if the result has one."""
    if result.problem != "heterogeneous_training":
        return None
    from planner.api.training.stored import summary_of
    from planner.api.training.summary.outline import outline

    summary = summary_of(result)
    return None if summary is None else outline(summary)


def _answer_sections(answer: Answer) -> list[Section]:
    """Return the plan, as a table or as a summary, then the question and the proof."""
    if answer.plan.head:
        plan = [answer.plan, Section("", rows=answer.metrics)]
    else:
        plan = [Section("Plan", rows=[*answer.plan.rows, *answer.metrics])]
    proof, _method = answer.proof  # The method is shown under "Provenance".
    return [*plan, Section("Question", rows=answer.question), Section("Proof", rows=[proof])]


def _export(result: Result) -> Section:
    """Return the commands that export the plan; an unsaved result is named as `solve` would."""
    stem = Path(result.instance.source or result.instance.name).stem
    file = Path(result._file_name or f"{stem}.result.json")
    *commands, _report_command = next_commands(main_export(result), file)
    return Section("Export", listing="\n".join(commands))


def _baselines(result: Result) -> Section:
    rows = []
    for method, baseline in result.baselines.items():
        value = shown.predicted(baseline.objective, result.problem, baseline.metrics)
        # A random baseline records the number of samples over which its objective is averaged.
        draws = baseline.metrics.get(f"{baseline.objective.name}_draws")
        if draws:
            value += f", mean of {draws} samples"
        rows.append((method, value, shown.metric(baseline.keeps_limits)))
    return Section("Baselines", ("method", "objective", "feasible"), rows)


def _plan(result: Result, title: str) -> Section:
    """Return the first rows of the plan's table, as a folded section."""
    if result.plan is None:
        return Section(title)
    table = plan_table(result)
    if not len(table):
        return Section(title)

    headings, rows, _ = cells(table.head(PLAN_ROWS))
    note = ""
    if table.unlisted:  # A sentence on what the plan's metrics count but no row shows.
        note += f"{table.unlisted}. "
    if len(table) > PLAN_ROWS:
        note += f"The first of {len(table):,} {table.entity}; `planner export table` writes more."
    return Section(title, headings, rows, note, is_folded=True)


def _provenance(result: Result) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for each fact on how the result was made."""
    provenance = result.provenance
    _, method_row = proof_rows(result)
    yield method_row
    for note in provenance.notes:
        yield "note", note

    options = {"seed": provenance.seed, **provenance.options}
    settings = [f"{name} {value}" for name, value in options.items() if value is not None]
    yield "options", ", ".join(settings)
    if not result.deterministic:
        yield "repeatable", "another run may find another plan"

    versions = {"planner": provenance.build or provenance.planner, **provenance.backends}
    yield "versions", ", ".join(f"{name} {version}" for name, version in versions.items())
    yield "instance", f"`sha256 {result.instance.sha256}`"
    yield "result", f"`sha256 {result.sha256}`"


def _reproduction_commands(result: Result) -> str:
    """Return the commands that solve the instance again and verify the result."""
    provenance = result.provenance
    instance = result.instance

    # No command reproduces a plan that was only evaluated, and so has no method. Nor does any
    # reproduce an extended model, which is one that the user changed in Python.
    if "method" not in provenance.options or result.is_extended:
        return ""

    # Without a source file, the user saves the report's listing, which includes the overrides.
    words = ["planner", "solve", instance.source or "instance.yaml"]
    if instance.source:
        for path, value in instance.overrides.items():
            words += ["--set", _assignment(path, value)]

    for name, value in provenance.options.items():
        if name not in SOLVE_FLAGS:
            words += ["--option", _assignment(name, value)]
        elif value is not None:
            words += [f"--{name.replace('_', '-')}", str(value)]
    return f"{shlex.join(words)} --seed {provenance.seed} -o again.json\nplanner verify again.json"


def _assignment(name: str, value: Any) -> str:
    return f"{name}={json.dumps(value, ensure_ascii=False)}"
