"""The report of a study: its question, pictures and tables, and how its cases came about."""

import shlex
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from planner.formats.yaml_writer import instance_text
from planner.models.base.errors import CapabilityError
from planner.pictures.page import Report, Section, page
from planner.results import shown
from planner.results.wording import plans_with
from planner.studies import views
from planner.studies.pictures import pictures
from planner.studies.run import StudyRun
from planner.studies.sheet import Sheet


def study_report(run: StudyRun) -> Report:
    """Return the report of the cases that are stored."""
    study = run.study
    sections = [_section(views.failed(run), 40)]
    # Cases cannot be ranked by a name, or by different objectives.
    with suppress(CapabilityError):
        sections.append(_section(views.view(run), 20))
        if any(entry.holds for entry in run):
            sections.append(_section(views.best(run, None, study.fields.show.value), 5))
    written = study.fields.model_dump(mode="json", exclude_unset=True)
    command = shlex.join(["planner", "study", "run", study.path.name]) if study.path else ""
    sections += [
        _section(views.cases(run, study.fields.show.value), 500, "Table of the cases"),
        Section("Study", listing=instance_text(written), is_folded=True),
        Section("Instance", listing=instance_text(study.instance.data()), is_folded=True),
        Section("Provenance", rows=list(_provenance(run)), listing=command),
    ]
    counts = {"cases": len(run), **run.statuses}
    if run.warned:
        counts[f"with warnings {views.WARNED}"] = run.warned
    return page(
        title=study.name,
        kind=f"Study · {study.problem.title}",
        headline=run.headline,
        description=study.fields.description,
        leading=Section("Cases"),
        proof=" ".join(_proofs(run)),
        figures=[(name.replace("_", " "), f"{count:,}", "") for name, count in counts.items()],
        warnings=run.warnings,
        draw=lambda: pictures(run),
        sections=sections,
    )


def _section(sheet: Sheet, most: int, folded_as: str = "") -> Section:
    head, rows, note = sheet.text(most)
    title, *remarks = sheet.title.split("; ")
    notes = [f"{remark}." for remark in remarks]
    notes += [note, "`planner study export` writes every case."] if note else []
    title = folded_as or title[:1].upper() + title[1:]
    return Section(title, head, rows, " ".join(notes), is_folded=bool(folded_as))


def _proofs(run: StudyRun) -> Iterator[str]:
    proofs = Counter(map(views.proof, run))
    yield (
        f"In {proofs['re-checked']:,} of {len(run):,} cases the bound or the infeasibility "
        "was verified without a solver."
    )
    if words := proofs["solver's word"]:
        yield f"In {words:,} it is solver-reported and not verified."
    for scope, count in Counter(row.bound_scope for row in run.rows if row.bound_scope).items():
        yield f"In {count:,} it is valid for {plans_with(scope)} only."


def _provenance(run: StudyRun) -> Iterator[tuple[str, str]]:
    rows, limits = {row.id: row for row in run.rows}.values(), run.study.fields.limits
    origins = Counter("failed" if row.has_failed else str(row.origin) for row in rows)
    origins["the same as another"] = len(run.rows) - len(rows)
    yield "cases", ", ".join(f"{count:,} {origin}" for origin, count in origins.items() if count)
    if run.tally is not None:
        yield "reused by this run", f"{run.tally.reused:,}"
    yield "time of all cases", shown.quantity(sum(row.seconds for row in rows), "s")
    yield "limits of a case", f"{shown.quantity(limits.time, 's')}, gap {limits.gap:g}"
    yield "planner", ", ".join(sorted({row.version for row in run.rows}))
