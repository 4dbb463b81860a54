"""What a worker does for a study: run it, or show the cases that are stored so far.

Each study has an SQLite file of its own, so a request can read it while the study runs. A *sizing*
is a study that searches for the number of GPUs for a training job; each size tried is a case.
"""

import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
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
from planner.service.intake import StudyBody, study_document, study_of
from planner.service.sent_files import SentFiles, is_file_name
from planner.service.settings import Settings
from planner.service.solves import Adopted, drawings
from planner.service.troubles import CLUSTER_FIX, is_storage_error
from planner.service.workspace import empty_folder
from planner.solvers import resources
from planner.solvers.contract import Run
from planner.studies import present
from planner.studies.definition.fields import Fields
from planner.studies.definition.labels import scenario_axes
from planner.studies.presentation import layout, views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.headline import headline
from planner.studies.presentation.pending_gains import MAX_COMPARED_CASES
from planner.studies.presentation.sheet import Sheet
from planner.studies.run import StudyRun
from planner.studies.running.cluster import SchedulerLost
from planner.studies.running.schedule import Tally
from planner.studies.storage.rows import pack
from planner.studies.storage.store import Store

Which = Literal["all", "show", "cases", "failed"]
"""A table: every metric, what the study asks to show, the main metrics, or the failed cases."""

_COUNTS_INTERVAL = 0.25
"""Seconds between two reports of a running study's counts."""


@dataclass(frozen=True, slots=True)
class Studied:
    """A study as the server has it: its request as JSON, and the file of its results."""

    request: str
    store: Path
    settings: Settings
    has_ended: bool = False
    sizes: Sequence[str] = ()
    """For a sizing, the GPUs of each case, such as `H100:64`. If it is empty, the cases double the
    number of GPUs from one end of the requested range to the other."""
    spent: float = 0.0
    """Seconds of the study's total time limit that it used before it was paused."""

    @property
    def body(self) -> StudyBody:
        """The request; for a sizing, with one case for each of `sizes`."""
        body = StudyBody.model_validate_json(self.request)
        if body.sizing is None:
            return body

        # Imported here, so that the workers of other studies start without the training modules.
        from planner.service.training import sizing_request

        return sizing_request(body.sizing, self.sizes, stored=body)

    def results(self) -> StudyRun:
        """Return what is stored so far."""
        study = study_of(self.body, self.settings)
        study._baseline_workers = 0  # Compute baselines in this process, without more workers.
        return self._read(lambda: study.results(self.store))

    def copy_cases(self, path: Path) -> None:
        """Copy what is stored so far to the file of a new study."""

        def copy() -> None:
            path.unlink(missing_ok=True)  # A failed attempt leaves a part of it.
            Store(self.store).copy_to(path)

        self._read(copy)

    def _read[Value](self, read: Callable[[], Value]) -> Value:
        """Return `read()`, after repairing the store if that is necessary."""
        try:
            return read()
        except InputError as error:
            if not (self.has_ended and is_storage_error(error)):
                raise

        # The store is unusable. A run would repair it by opening it for writing, but the study has
        # ended, so that is done here.
        with Store(self.store).writing(f"repair{os.getpid()}"):
            return read()


@dataclass(frozen=True, slots=True)
class Asked:
    """The table that a client asks for: a pivot if `rows` or `columns` is given, else `view`.

    `rows` and `columns` name axes of the study, and `value` names the metric in the cells.
    """

    view: Which
    rows: str | None
    columns: str | None
    value: str | None

    def sheet(self, study_run: StudyRun) -> Sheet:
        """Return this table of a study; raises `InputError` and `CapabilityError`."""
        table = study_run.table  # All cases with their metrics; a sheet is one presentation of it.
        if self.rows or self.columns:
            return views.pivot(table, self.rows, self.columns, self.value)
        if self.view == "failed":
            return views.failed(table)
        if self.view == "all" and not self.value:
            return study_run._exported_sheet()

        # `value` replaces the metric that the study itself asks for.
        answer = Answer(table, self.value) if self.value else study_run.answer
        return answer.sheet() if self.view == "show" else answer.cases()


def work(studied: Studied, run: Run) -> Iterator[Cases | dict[str, Any]]:
    """Run a study; yield its counts as they change, then the final fields of its job."""
    execution = _Execution(studied, run)
    reported = execution.counts
    resources.memory_limit = studied.settings.max_memory  # For each worker that this one starts.

    # The server sends this signal if another study is waiting for its turn.
    signal.signal(signal.SIGUSR1, lambda number, frame: execution.pause.set())

    # A callback cannot yield, so the study runs in a thread while this generator polls its counts.
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(execution.run_to_end)
        while wait([running], _COUNTS_INTERVAL).not_done:
            if execution.counts != reported:
                reported = execution.counts
                yield reported

    # The last counts come first, because `result` raises the error of a study that has failed.
    if execution.counts != reported:
        yield execution.counts
    yield running.result()


class _Execution:
    """A running study, which another thread can watch and pause."""

    def __init__(self, studied: Studied, run: Run) -> None:
        self.counts = Cases(total=0)
        """The latest numbers of finished, failed and all cases."""
        self.pause = threading.Event()
        """Once this is set, running cases finish, and no others begin."""
        self._studied = studied
        self._run = run

    def run_to_end(self) -> dict[str, Any]:
        """Run the study, and return the final fields of its job."""
        sizes: Sequence[object] = ()
        search_stopped_by = None
        if sizing := self._studied.body.sizing:
            from planner.service.training import purchase_of
            from planner.studies.sizing import search_sizes

            # The search solves ever more sizes, and returns those that are worth showing.
            sizes, _, search_stopped_by = search_sizes(purchase_of(sizing), self._solve)

        # For a sizing, this reuses the cases that the search has stored.
        study_run = self._solve(sizes, with_baselines=True)
        assert study_run.tally is not None
        self._update_counts(study_run.tally)

        stopped_by = search_stopped_by or study_run.tally.stopped_by
        if stopped_by is None and self._has_paused_baselines(study_run):
            stopped_by = "interrupt"  # The server then gives the study another turn.
        return {
            "headline": study_run.headline,
            "stopped_by": stopped_by,
            "sizes": tuple(map(str, sizes)),
        }

    def _has_paused_baselines(self, study_run: StudyRun) -> bool:
        """Return whether the study has given way before all of its baselines have run."""
        if not self.pause.is_set() or len(study_run) > MAX_COMPARED_CASES:
            return False
        return bool(study_run.performances.pending(range(len(study_run))))

    def _solve(self, sizes: Sequence[object], *, with_baselines: bool = False) -> StudyRun:
        """Solve the cases that are not stored yet. `sizes` is empty except in a sizing."""
        studied = self._studied
        body = replace(studied, sizes=list(map(str, sizes))).body
        study = study_of(body, studied.settings)
        study._compares_in_run = with_baselines  # A download has too little time to run them.
        workers = max(1, studied.settings.workers // study.fields.limits.threads)
        try:
            return study.run(
                workers,
                store=studied.store,
                cluster=studied.settings.cluster,
                progress=self._update_counts,
                stop=self._run.stop_event,
                pause=self.pause,
                spent=studied.spent,
            )
        except SchedulerLost:
            # As an input error, the cause reaches the client instead of only the server's log.
            message = f"the connection to the scheduler at `{studied.settings.cluster}` was lost"
            raise refuse("cluster-unusable", message, CLUSTER_FIX) from None

    def _update_counts(self, tally: Tally) -> None:
        self.counts = Cases(done=tally.done, total=tally.total, failed=tally.failed)


def table(studied: Studied, asked: Asked, max_rows: int) -> Table:
    """Return the first rows of a table, as texts."""
    study_run = studied.results()
    sheet = asked.sheet(study_run).for_people()
    head, rows, note = sheet.text(max_rows)
    table = Table(
        title=sheet.full_title,
        head=head,
        rows=rows,
        note=note,
        warnings=study_run.warnings,
        facts=list(sheet.facts),
    )
    if asked.view != "show":
        return table

    # The main table also restates the question, and answers it.
    question = layout.question(study_run.answer)
    more = {
        "facts": layout.facts(study_run.answer, sheet),
        "question": question.rows,
        "question_title": question.heading,
        "conclusion": headline(study_run.answer),
    }
    return table.model_copy(update=more)


def table_file(studied: Studied, asked: Asked, format: str) -> bytes:
    """Return a table as `planner study export` writes it."""
    sheet = asked.sheet(studied.results())
    path = Path(f"table.{format}")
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
    """Return a case as a solve job: its result, and a request that would repeat it.

    Returns `None` if there is no such case, and raises `CapabilityError` if it has no result.
    """
    study_run = studied.results()
    body = studied.body
    if number >= len(study_run):
        return None

    definition = study_run.study.cases[number]
    solved_case = study_run[number]
    row = solved_case.row
    result = solved_case.result()
    assert row is not None

    # The case starts from one of the study's instances, its base, which is inline or an upload.
    _, fields = validate_record(study_document(body), Fields)
    base_index = definition.variant.base
    written = fields.instance[base_index]
    if isinstance(written, str) and is_file_name(written):
        written = decode(SentFiles(body.files).content(written))

    base = solved_case._base
    _, changes = base.with_changes_and_limits(definition.variant.changes)

    # Uploads are passed on if the instance reads data files (side-cars), or comes from a web form.
    needs_files = base.sidecars or body.form

    # The form is filled in with this case's values. It has none for a size that a search has found,
    # or for a failure that a scenario has generated.
    form = None
    if body.form and not body.sizing and not scenario_axes(study_run.study):
        form = form_of_case(result.problem, body.form, number)

    # A study's options cover all its methods; keep those that this one has used.
    options = {
        key: value for key, value in fields.options.items() if key in result.provenance.options
    }

    request = SolveBody(
        instance=written if isinstance(written, str) else instance_text(written),
        changes=[f"{format_path(path)}={text_of(value)}" for path, value in changes],
        files=body.files if needs_files else {},
        form=form,
        form_changes=body.form_changes if form else [],
        method=definition.method,
        time_limit=None if study_run.study._has_default_time else row.time_limit,
        gap=fields.limits.gap,
        seed=row.seed,
        options=options,
    )
    warnings = study_run.table.result_of(number).warnings  # The row also has those of the study.
    return Adopted(
        name=result.instance.name,
        body=request,
        row=replace(row, document=pack(result), warnings=warnings),
        headline=result.headline,
    )
