"""Routes that start a solve and hand out what it found.

`service.quick` and `service.slow` run a function in a worker process, from separate queues.
`service.jobs.document` returns the *packed* result of a solve, which is compressed JSON; it refuses
a solve that has none. `located` adds a job's address to the response.
"""

import json
import time
import zlib
from collections.abc import Sequence
from itertools import accumulate
from typing import Annotated, Any

from fastapi import APIRouter, Query, Response
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import HTMLResponse

from planner.loading.limits import VALUES
from planner.loading.words import quote, shorten
from planner.models.base.errors import refuse
from planner.results.result import Result
from planner.service import (
    bodies,
    catalogue,
    checks,
    downloads,
    forms,
    intake,
    result_files,
    result_view,
    solves,
    summaries,
    training_bodies,
)
from planner.service.bodies import Drawing, Job, Offered, ResultBody, SolveBody, View
from planner.service.endings import solved_fields
from planner.service.jobs import new_job
from planner.service.routes import Key, Served, Service, User, download, gives, located, report_page
from planner.service.troubles import Refusal
from planner.studies.definition.values import label_of

router = APIRouter(prefix="/v1", tags=["solve"])

_BYTES = "application/octet-stream"
_SVG = "image/svg+xml"
_NOTES_BYTES = 3000
"""Space for an export's notes in a header; proxies refuse headers above 4 kB."""
_LISTED_CHANGES = 10
"""The most changes to the instance that a job lists."""
_CHANGE_CHARACTERS = 120
"""The length to which each of them is shortened."""


@router.post("/solves", status_code=202)
async def start(
    service: Served, user: User, body: SolveBody, response: Response, key: Key = ""
) -> Job:
    """Check a solve and queue it."""
    request = body.model_dump_json()
    # A request that is repeated with the same idempotency key gets the job that it already made.
    stored_key = f"solve {key}" if key else None  # Solves and studies have separate keys.
    if known := service.jobs.find_by_key(stored_key, request):
        return located(known, response)

    service.check_capacity()
    checked = await service.quick(checks.check_solve, body, service.settings)
    job = new_job(
        kind="solve",
        problem=checked.problem,
        name=checked.name,
        user=user,
        changes=listed_changes(checked.problem or "", body, body.changes),
        time_limit=intake.time_limit(body, service.settings),
    )
    previous = None if body.previous is None else _previous(service, body.previous, job.problem)
    return located(service.jobs.add(job, request, stored_key, previous=previous), response)


@router.post("/results", status_code=201)
async def open_result(service: Served, user: User, body: ResultBody, response: Response) -> Job:
    """Verify a result file and store it as a finished solve; one that fails is refused."""
    return located(adopt(service, user, await service.slow(result_files.opened, body)), response)


@router.get("/solves/{id}/result", response_model=Result, responses=gives("application/zip"))
async def result(service: Served, id: str) -> Response:
    """Give the file that `planner verify` takes; from two million values on, zipped with an npz."""
    suffix = ".json"
    content = await run_in_threadpool(zlib.decompress, service.jobs.document(id))
    # The loader refuses a JSON file with more than `VALUES` values; commas estimate their number.
    if content.count(b",") >= VALUES:
        # Save it again, as a zip file in which the long arrays are a separate `.npz`.
        suffix, content = await service.slow(downloads.saved, _solved(service, id))
    return download(service.jobs.get(id), f".result{suffix}", content, f"application/{suffix[1:]}")


@router.get("/solves/{id}/view")
async def view(service: Served, id: str, advice: bool = True) -> View:
    """Give the result in words: explanation, metrics, plan, and the fields of the instance.

    `advice=false` skips the search for changes, which `summary` also gives for a training job.
    """
    return await service.slow(result_view.view, _solved(service, id), advice)


@router.get("/solves/{id}/summary")
async def summary(service: Served, id: str) -> training_bodies.Summary | None:
    """Give the summary of a training job, with runners-up and remedies; `null` for other jobs."""
    return await service.slow(summaries.summary, _solved(service, id))


@router.post("/solves/{id}/variant")
async def variant(service: Served, id: str, body: training_bodies.Variant) -> bodies.Imported:
    """Give the instance of a training job with other GPUs, batch, tokens and price."""
    return await service.quick(summaries.variant, _solved(service, id), body)


@router.get("/solves/{id}/report", response_class=HTMLResponse)
async def report(service: Served, id: str) -> Response:
    """Give the report, one file without scripts."""
    text = await service.slow(solves.report, _solved(service, id))
    return report_page(service.jobs.get(id), text)


@router.get("/solves/{id}/pictures")
async def pictures(service: Served, id: str, against: str = "") -> list[Drawing]:
    """Give all plots with captions and tables; on the same axes as the solve `against`."""
    other = _solved(service, against) if against else None
    return await service.slow(solves.pictures, _solved(service, id), other)


@router.get("/solves/{id}/pictures/{name}", response_class=Response, responses=gives(_SVG))
async def picture(service: Served, id: str, name: str) -> Response:
    """Give one plot as an SVG file."""
    found = await service.slow(solves.picture, _solved(service, id), name)
    if found is None:
        fix = "The route `pictures` of the solve lists their names."
        raise Refusal(404, "not-found", f"there is no plot {quote(name)}", fix)
    return download(service.jobs.get(id), f".{name}.svg", found, _SVG)


@router.get("/solves/{id}/exports")
async def exports(service: Served, id: str) -> list[Offered]:
    """List the formats that this result can be exported to."""
    return await service.slow(catalogue.exports, _solved(service, id))


@router.get("/solves/{id}/exports/{format}", response_class=Response, responses=gives(_BYTES))
async def export(
    service: Served,
    id: str,
    format: str,
    option: Annotated[list[str], Query(default_factory=list, description="`name=value`")],
    suffix: Annotated[str, Query(description="One of the format's; by default the first.")] = "",
) -> Response:
    """Give what `planner export` writes; several files as one `.zip`."""
    pairs = (text.partition("=") for text in option)
    options = {name.strip(): value.strip() for name, _, value in pairs}
    body = bodies.ExportBody(options=options, suffix=suffix)
    return await export_with_files(service, id, format, body)


@router.post("/solves/{id}/exports/{format}", response_class=Response, responses=gives(_BYTES))
async def export_with_files(
    service: Served, id: str, format: str, body: bodies.ExportBody
) -> Response:
    """Give an export whose options name uploaded files."""
    solved = _solved(service, id)
    ending, content, notes = await service.slow(downloads.exported, solved, format, body)
    response = download(service.jobs.get(id), f".{format}{ending}", content, _BYTES)
    response.headers["Planner-Notes"] = _notes_header(notes)
    return response


def _notes_header(notes: list[str]) -> str:
    """Return the notes that fit into a header as JSON, which escapes all but printable ASCII."""
    total_sizes = accumulate(len(json.dumps(note)) for note in notes)
    shown = [note for note, size in zip(notes, total_sizes, strict=True) if size < _NOTES_BYTES]
    if len(shown) < len(notes):
        shown.append(f"`planner export` prints {len(notes) - len(shown)} more.")
    return json.dumps(shown)


def adopt(service: Service, user: str | None, found: solves.Adopted, key: str | None = None) -> Job:
    """Store an uploaded result, or a case of a study, as a finished solve."""
    job = new_job(
        kind="solve",
        state="finished",
        problem=found.row.problem,
        name=found.name,
        user=user,
        changes=listed_changes(found.row.problem, found.body, found.body.changes),
        ended=time.time(),
        time_limit=found.row.time_limit or None,
        **solved_fields(found.row, found.headline),
    )
    return service.jobs.add(job, found.body.model_dump_json(), key, row=found.row)


def _solved(service: Service, identity: str) -> solves.Solved:
    """Return the stored request and packed result of a solve, for a worker."""
    document = service.jobs.document(identity)
    return solves.Solved(service.jobs.request(identity), document)


def listed_changes(
    problem: str, body: SolveBody | intake.StudyBody, changes: dict[str, Any] | Sequence[str] = ()
) -> list[str]:
    """Return the first changes in short, to tell jobs of one name apart."""
    # A request from a form lists the fields that differ from their defaults. Any other lists its
    # changes to the instance, given as a mapping or as texts `path=value`.
    given = forms.edits(problem, body.form) if body.form else changes
    if isinstance(given, dict):
        given = [f"{path}={label_of(value)}" for path, value in given.items()]
    if not body.form:  # A form has few fields, and its limits come last.
        given = given[:_LISTED_CHANGES]
    listed = [*given, *body.form_changes[:_LISTED_CHANGES]]
    return [shorten(change, _CHANGE_CHARACTERS) for change in listed]


def _previous(service: Service, identity: str, problem: str) -> bytes:
    """Return the packed result that a request names as `previous`, if it can be a warm start."""
    fix = "Give the id of a finished solve of this problem."
    try:
        document = service.jobs.document(identity)
    except Refusal as refusal:
        raise refuse(refusal.trouble.code, str(refusal), fix, "previous") from None

    earlier = service.jobs.get(identity)
    if earlier.problem != problem or earlier.status in ("infeasible", "unknown"):
        raise refuse("plan-none", f"that solve has no plan of `{problem}`", fix, "previous")
    return document
