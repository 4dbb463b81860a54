"""The report of a study: its question, pictures and tables, and how its cases came about."""

import re
import shlex
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from planner.formats.yaml_writer import instance_text
from planner.models.base.errors import CapabilityError, InputError
from planner.pictures.page import Report, page
from planner.results import shown
from planner.results.outline import Section
from planner.results.wording import plans_with
from planner.studies.definition.labels import capitalised
from planner.studies.presentation import headline, layout, training, views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.columns import proof
from planner.studies.presentation.pictures import beside_tables
from planner.studies.presentation.sheet import WARNED, Sheet
from planner.studies.presentation.table import CaseTable

_COLON = re.compile(r": (?![^{]*\})")
"""A colon outside braces, in which it is part of a value such as `{leaf: leaf0}`."""


def study_report(answer: Answer, plan_command: str = "", reused: int | None = None) -> Report:
    """Return the report of the cases that are stored.

    `plan_command` solves the chosen one, and `reused` counts those that a run found stored.
    """
    table = answer.table
    study = table.study
    decision = answer.decision
    shared = []
    leading = Section("Cases")
    # Warnings qualify a decision or a prediction; in other studies they are findings, and lead.
    are_findings = decision is None and shown.ERROR not in table.metrics
    always = ("figures-changed", "default-replaced", "size-overruled")
    urgent = [each for each in answer.warnings if are_findings or each.code in always]
    caveats = [each.message.split(": ", 1) for each in answer.warnings if each not in urgent]
    sections = [_section(views.failed(table), 40)]
    for topic, lines in layout.findings(answer).items():
        sections.append(Section(topic, rows=[_COLON.split(line, maxsplit=1) for line in lines]))
    # Cases cannot be ranked by a name, or by different objectives; a plan may not be stored.
    with suppress(CapabilityError, InputError):
        sheet = answer.sheet().for_people()
        shared = layout.facts(table, sheet)
        leading = _section(sheet, views.REPORTED)
        if decision and decision.chosen is not None:
            leading = replace(leading, chosen=sheet.rows.index(decision.chosen))
            facts = list(training.premises(table.result_of(decision.chosen)))
            sections.insert(0, Section("The chosen case", rows=facts, listing=plan_command))
    # The leading table may be a grid, a selection or a decision, and lack cases or their proofs.
    if decision or len(leading.rows) < len(table) or leading.head[:1] != ["case"]:
        listed = answer.cases().for_people()
        section = _section(listed, 500, "Table of the cases")
        constant = [f"{capitalised(label)}: {text}." for label, text in listed.facts]
        sections.append(replace(section, note=" ".join([*constant, section.note]).strip()))
    written = study.fields.model_dump(mode="json", exclude_unset=True)
    command = shlex.join(["planner", "study", "run", study.path.name]) if study.path else ""
    sections += [
        Section("Study", listing=instance_text(written), is_folded=True),
        Section("Instance", listing=instance_text(study.instance.data()), is_folded=True),
        Section(
            "Provenance", (), list(_provenance(table, reused)), " ".join(_proofs(table)), command
        ),
    ]
    beside = [Section("", rows=shared), Section("Caveats", rows=caveats)]
    if not (decision and training.run_totals(table)):
        asked = layout.question(answer)
        beside.append(Section(asked.heading or "Question", rows=asked.rows))
    remarks = [*headline.remarks(answer), study.fields.description]
    return page(
        title=study.name,
        kind=f"Study · {study.problem.title}",
        headline=_unbroken(headline.lead(answer)),
        description=_unbroken(" ".join(filter(None, remarks))),
        leading=[leading, *beside],
        warnings=urgent,
        draw=lambda: beside_tables(answer),
        sections=sections,
    )


def _unbroken(text: str) -> str:
    """Return a text in which a number stays on one line with its unit and its error."""
    return re.sub(r"(?<=[\d±]) | (?=±)", "\N{NO-BREAK SPACE}", text)


def _section(sheet: Sheet, most: int, folded_as: str = "") -> Section:
    head, rows, note = sheet.text(most)
    title, *remarks = sheet.title.split("; ")
    notes = [f"{capitalised(remark)}." for remark in remarks]
    if any(WARNED in cell for row in rows for cell in row):
        notes.append(f"{WARNED} marks a case with a warning.")
    notes += [note, "`planner study export` writes every case."] if note else []
    title = folded_as or capitalised(title) or "Cases"
    return Section(title, head, rows, " ".join(notes), is_folded=bool(folded_as))


def _proofs(table: CaseTable) -> Iterator[str]:
    proofs = Counter(map(proof, table))
    yield (
        f"In {proofs['re-checked']:,} of {len(table):,} cases the bound or the infeasibility "
        "was verified without a solver."
    )
    if words := proofs["solver's word"]:
        yield f"In {words:,} it is solver-reported and not verified."
    for scope, count in Counter(row.bound_scope for row in table.rows if row.bound_scope).items():
        yield f"In {count:,} it is valid for {plans_with(scope)} only."


def _provenance(table: CaseTable, reused: int | None) -> Iterator[tuple[str, str]]:
    rows = {row.id: row for row in table.rows}.values()
    limits = table.study.fields.limits
    origins = Counter("failed" if row.has_failed else str(row.origin) for row in rows)
    origins["the same as another"] = len(table.rows) - len(rows)
    yield "status", table.summary
    yield "cases", ", ".join(f"{count:,} {origin}" for origin, count in origins.items() if count)
    if reused:
        yield "reused by this run", f"{reused:,}"
    yield "time of all cases", shown.quantity(sum(row.seconds for row in rows), "s")
    yield "limits of a case", f"{shown.quantity(limits.time, 's')}, gap {limits.gap:g}"
    yield "planner", ", ".join(sorted({row.version for row in table.rows}))
