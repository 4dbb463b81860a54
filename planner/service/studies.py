"""Errands about a study: run it, and look at what is stored of it so far."""

import os
import signal
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from planner.formats.yaml_writer import instance_text
from planner.loading.documents.paths import format_path
from planner.loading.documents.text import decode
from planner.loading.validation.records import validate_record
from planner.models.base.errors import InputError, refuse
from planner.service.bodies import Cases, Drawing, SolveBody, Table
from planner.service.fields import text_of
from planner.service.forms import form_of_case
from planner.service.intake import Sent, StudyBody, is_file_name, study_document, study_of
from planner.service.settings import Settings
from planner.service.solves import Adopted, drawings, empty_folder
from planner.service.troubles import CLUSTER_FIX, is_storage_error
from planner.solvers import resources
from planner.solvers.contract import Run
from planner.studies import present
from planner.studies.definition.fields import Fields
from planner.studies.presentation import layout, views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.columns import everything
from planner.studies.presentation.headline import lead
from planner.studies.presentation.sheet import Sheet
from planner.studies.run import StudyRun
from planner.studies.running.cluster import SchedulerLost
from planner.studies.running.schedule import Tally
from planner.studies.storage.rows import pack
from planner.studies.storage.store import Store

Which = Literal["all", "show", "cases", "failed"]


@dataclass(frozen=True, slots=True)
class Studied:
    """A study as the server has it: its request as JSON, and the file of its results."""

    request: str
    store: Path
    settings: Settings
    has_ended: bool = False
    sizes: Sequence[str] = ()
    """Of a sizing: the GPUs of its cases, by default the doublings."""
    spent: float = 0.0
    """Seconds of its `total_time` that earlier turns have used."""

    @property
    def body(self) -> StudyBody:
        """The request."""
        body = StudyBody.model_validate_json(self.request)
        if body.sizing is None:
            return body
        # Every study starts a new worker, and most need no training modules.
        from planner.service.training import sizing_request

        return sizing_request(body.sizing, self.sizes, stored=body)

    def results(self) -> StudyRun:
        """Return what is stored so far."""
        study = study_of(self.body, self.settings)
        study._baseline_workers = 0  # A request has one worker, and this is it.
        try:
            return study.results(self.store)
        except InputError as error:
            if not (self.has_ended and is_storage_error(error)):
                raise
        # No run will open this store again, so repair it here.
        with Store(self.store).writing(f"repair{os.getpid()}"):
            return study.results(self.store)


@dataclass(frozen=True, slots=True)
class Asked:
    """A table: a pivot where `rows` or `columns` is given, else the one that `view` names."""

    view: Which
    rows: str | None
    columns: str | None
    value: str | None

    def sheet(self, found: StudyRun) -> Sheet:
        """Return it; raises `InputError` and `CapabilityError`."""
        table = found.table
        if self.rows or self.columns:
            return views.pivot(table, self.rows, self.columns, self.value)
        if self.view in ("show", "cases") or (self.view == "all" and self.value):
            answer = Answer(table, self.value) if self.value else found.answer
            return answer.sheet() if self.view == "show" else answer.cases()
        return everything(table) if self.view == "all" else views.failed(table)


def work(studied: Studied, run: Run) -> Iterator[Cases | dict[str, Any]]:
    """Run a study; yield its counts as they change, then the final fields of its job."""
    reported = latest = Cases(total=0)
    resources.memory_limit = studied.settings.max_memory
    pause = threading.Event()
    # The server ends a turn with this signal: running cases finish, and no others begin.
    signal.signal(signal.SIGUSR1, lambda number, frame: pause.set())

    def count(tally: Tally) -> None:
        nonlocal latest
        latest = Cases(done=tally.done, total=tally.total, failed=tally.failed)

    def solve(sizes: Sequence[object] = ()) -> StudyRun:
        study = study_of(replace(studied, sizes=list(map(str, sizes))).body, studied.settings)
        workers = max(1, studied.settings.workers // study.fields.limits.threads)
        try:
            return study.run(
                workers,
                store=studied.store,
                cluster=studied.settings.cluster,
                progress=count,
                stop=run.stop_event,
                pause=pause,
                spent=studied.spent,
            )
        except SchedulerLost:
            # Any other `BackendError` reaches clients only as a reference to the log.
            message = f"the connection to the scheduler at `{studied.settings.cluster}` was lost"
            raise refuse("cluster-unusable", message, CLUSTER_FIX) from None

    def finish() -> dict[str, Any]:
        sizes: Sequence[object] = ()
        stopped_by = None
        if sizing := studied.body.sizing:
            from planner.service.training import purchase_of
            from planner.studies.sizing import search_sizes

            sizes, _, stopped_by = search_sizes(purchase_of(sizing), solve)
        found = solve(sizes)
        assert found.tally is not None
        count(found.tally)
        ending = {"headline": found.headline, "stopped_by": stopped_by or found.tally.stopped_by}
        return {**ending, "sizes": tuple(map(str, sizes))}

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(finish)
        while wait([running], 0.25).not_done:
            if latest != reported:
                yield (reported := latest)
    if latest != reported:  # A study that fails keeps its count, too.
        yield latest
    yield running.result()


def table(studied: Studied, asked: Asked, most: int) -> Table:
    """Return at most so many rows of a table, as texts."""
    found = studied.results()
    sheet = asked.sheet(found).for_people()
    head, rows, note = sheet.text(most)
    table = Table(
        title=sheet.title,
        head=head,
        rows=rows,
        note=note,
        warnings=found.warnings,
        facts=list(sheet.facts),
    )
    if asked.view != "show":
        return table
    question = layout.question(found.answer)
    more = {
        "note": " ".join([note, *found.notes]).strip(),
        "facts": layout.facts(found.table, sheet),
        "question": question.rows,
        "question_title": question.heading,
        "conclusion": lead(found.answer),
    }
    return table.model_copy(update=more)


def table_file(studied: Studied, asked: Asked, format: str) -> bytes:
    """Return a table as `planner study export` writes it."""
    sheet, path = asked.sheet(studied.results()), Path(f"table.{format}")
    with empty_folder():
        sheet.write(path)
        return path.read_bytes()


def pictures(studied: Studied) -> list[Drawing]:
    """Return the pictures of the cases so far."""
    from planner.studies.presentation.pictures import beside_tables

    return drawings(beside_tables(studied.results().answer))


def report(studied: Studied) -> str:
    """Return the report of the cases so far."""
    return str(present.report(studied.results()))


def case(studied: Studied, number: int) -> Adopted | None:
    """Return a case as a solve, if there is one; raises `CapabilityError` without a result."""
    found, body = studied.results(), studied.body
    if number >= len(found):
        return None
    own, row, result = found.study.cases[number], found[number].row, found[number].result()
    assert row is not None
    _, fields = validate_record(study_document(body), Fields)
    given = fields.instance[own.variant.base]
    if isinstance(given, str) and is_file_name(given):
        given = decode(Sent(body.files).content(given))
    _, changes = found[number]._base.limited(own.variant.changes)
    again = SolveBody(
        instance=given if isinstance(given, str) else instance_text(given),
        changes=[f"{format_path(path)}={text_of(value)}" for path, value in changes],
        files=body.files if found[number]._base.sidecars or body.form else {},
        form=form_of_case(body.form, number) if body.form and not body.sizing else None,
        method=own.method,
        time_limit=row.time_limit,
        gap=fields.limits.gap,
        seed=row.seed,
        options={
            key: new for key, new in fields.options.items() if key in result.provenance.options
        },
    )
    return Adopted(
        result.instance.name, again, replace(row, document=pack(result)), result.headline
    )
