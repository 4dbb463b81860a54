"""The report of a result: headline, plan, proof, plots, and how to reproduce it."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from planner.api.answer import Answer, answer_of, metric_rows, next_commands
from planner.api.explain import explain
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
LIMITS = ("method", "time_limit", "gap", "workers")
"""What `planner solve` has a flag for; all else in the provenance is an option of the method."""


def result_report(result: Result) -> Report:
    """Return the report of a result; raises `InputError` where side-cars are missing."""
    answer = answer_of(result)
    summary = _training_outline(result)
    reasons = _reasons(result, answer, is_folded=bool(summary))

    leading = [] if summary else _answer_sections(answer)
    sections = []
    if summary or answer.comparison.rows:
        sections.append(reasons)
    else:  # Without a feasible plan, the reasons are the answer.
        leading.insert(0, reasons)

    if summary or (answer.plan.rows and not answer.plan.head):
        sections.append(_plan(result, "Stages" if summary else "Whole plan"))
    written = unabridged(result.instance.written, result.instance.data)
    sections += [
        _baselines(result),
        Section("All metrics", rows=metric_rows(result, every=True), is_folded=True),
        Section("Instance", listing=instance_text(written), is_folded=True),
        Section(
            "Provenance",
            rows=list(_provenance(result)),
            listing=_commands(result),
            is_folded=bool(summary),
        ),
    ]

    return page(
        title=result.instance.name,
        kind="Training plan" if summary else get(result.problem).title,
        headline=(summary or answer).headline,
        description=result.instance.data.get("description"),
        leading=[*leading, _export(result)],
        comparison=answer.comparison,
        warnings=(summary or answer).warnings,
        outline=summary,
        draw=lambda: pictures_of(result),
        opening=1,
        sections=sections,
    )


def _reasons(result: Result, answer: Answer, *, is_folded: bool) -> Section:
    """Return the bottlenecks, violations or causes of infeasibility, and the changes that help."""
    rows = []
    if answer.faster:
        rows.append(("data parallelism", f"{answer.faster.label}: `{answer.faster.usage}`"))
    for reason in explain(result).reasons:
        if reason.constraint.startswith("metrics."):
            rows.append((reason.where, reason.message))
        else:
            rows.append((f"`{reason.constraint}` {reason.where}", reason.message))
    rows += [(f"It fits {fix.label}", fix.usage) for fix in answer.fixes]

    title = "Bottlenecks" if result.has_plan else "Why there is no plan"
    return Section("Violations" if result.violations else title, rows=rows, is_folded=is_folded)


def _training_outline(result: Result) -> Outline | None:
    if result.problem != "heterogeneous_training":
        return None
    from planner.api.training.stored import summary_of
    from planner.api.training.summary.outline import outline

    summary = summary_of(result)
    return None if summary is None else outline(summary)


def _answer_sections(answer: Answer) -> list[Section]:
    if answer.plan.head:
        plan = [answer.plan, Section("", rows=answer.metrics)]
    else:
        plan = [Section("Plan", rows=[*answer.plan.rows, *answer.metrics])]
    proof, _ = answer.proof  # The method stands under "Provenance".
    return [*plan, Section("Question", rows=answer.question), Section("Proof", rows=[proof])]


def _export(result: Result) -> Section:
    """Return the commands that export the plan; an unsaved result is named as `solve` would."""
    stem = Path(result.instance.source or result.instance.name).stem
    file = Path(result._file_name or f"{stem}.result.json")
    *commands, _ = next_commands(main_export(result), file)
    return Section("Export", listing="\n".join(commands))


def _baselines(result: Result) -> Section:
    rows = []
    for method, each in result.baselines.items():
        name = each.objective.name
        value = shown.predicted(each.objective, result.problem, each.metrics)
        if draws := each.metrics.get(f"{name}_draws"):
            value += f", mean of {draws} samples"
        rows.append((method, value, shown.metric(each.keeps_limits)))
    return Section("Baselines", ("method", "objective", "feasible"), rows)


def _plan(result: Result, title: str) -> Section:
    if result.plan is None or not len(whole := plan_table(result)):
        return Section(title)
    head, rows, _ = cells(whole.head(PLAN_ROWS))
    note = f"{whole.unlisted}. " if whole.unlisted else ""
    if len(whole) > PLAN_ROWS:
        note += f"The first of {len(whole):,} {whole.entity}; `planner export table` writes more."
    return Section(title, head, rows, note, is_folded=True)


def _provenance(result: Result) -> Iterator[tuple[str, str]]:
    made = result.provenance
    yield proof_rows(result)[-1]
    yield from (("note", note) for note in made.notes)
    asked = {"seed": made.seed, **made.options}
    yield "options", ", ".join(f"{a} {b}" for a, b in asked.items() if b is not None)
    if not result.deterministic:
        yield "repeatable", "another run may find another plan"
    versions = {"planner": made.build or made.planner, **made.backends}
    yield "versions", ", ".join(f"{name} {version}" for name, version in versions.items())
    yield "instance", f"`sha256 {result.instance.sha256}`"
    yield "result", f"`sha256 {result.sha256}`"


def _commands(result: Result) -> str:
    """Return the commands that solve it again and verify it; none if Python made the plan."""
    made, instance = result.provenance, result.instance
    if "method" not in made.options or result.is_extended:
        return ""
    words = ["planner", "solve", instance.source or "instance.yaml"]
    for path, value in instance.overrides.items() if instance.source else ():
        words += ["--set", _assignment(path, value)]
    for name, value in made.options.items():
        if name not in LIMITS:
            words += ["--option", _assignment(name, value)]
        elif value is not None:
            words += [f"--{name.replace('_', '-')}", str(value)]
    return f"{shlex.join(words)} --seed {made.seed} -o again.json\nplanner verify again.json"


def _assignment(name: str, value: Any) -> str:
    return f"{name}={json.dumps(value, ensure_ascii=False)}"
