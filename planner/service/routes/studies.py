"""Routes that start a study and show it, also while it runs."""

import zlib
from typing import Annotated, Any, Literal

from fastapi import APIRouter, Path, Query, Response
from fastapi.responses import HTMLResponse

from planner.models.base.errors import refuse
from planner.service import checks, studies
from planner.service.bodies import Cases, Drawing, Job, Table
from planner.service.intake import StudyBody
from planner.service.jobs import new_job
from planner.service.routes import Key, Served, Service, User, download, gives, located, report_page
from planner.service.routes.solves import adopt, listed_changes
from planner.service.troubles import Refusal

router = APIRouter(prefix="/v1/studies", tags=["study"])

_TYPES = {"json": "application/json", "csv": "text/csv", "parquet": "application/octet-stream"}


@router.post("", status_code=202)
async def start(
    service: Served, user: User, body: StudyBody, response: Response, key: Key = ""
) -> Job:
    """Check a study and queue it; with `previous`, it keeps the cases of that study."""
    request = body.model_dump_json()
    stored_key = f"study {key}" if key else None  # Solves and studies have separate keys.
    if known := service.jobs.find_by_key(stored_key, request):
        return located(known, response)

    service.check_capacity()
    checked = await service.slow(checks.check_study, body, service.settings)
    job = new_job(
        kind="study",
        problem=checked.problem,
        name=checked.name,
        user=user,
        changes=listed_changes(checked.problem or "", body),
        cases=Cases(total=checked.counts["cases"]),
    )

    # The cases are copied at once, since the earlier study may be deleted while this one waits.
    file = service.jobs.study_file(job.id)
    added = None
    try:
        if body.previous is not None:
            await service.slow(_previous(service, body.previous).copy_cases, file)
        added = service.jobs.add(job, request, stored_key)
    finally:
        if added is not job:  # It was refused, or a request with the same key came first.
            file.unlink(missing_ok=True)
    return located(added, response)


@router.get(
    "/{id}/table",
    response_model=Table | list[dict[str, Any]],
    responses=gives(_TYPES["csv"], _TYPES["parquet"]),
)
async def table(
    service: Served,
    id: str,
    rows: str = "",
    columns: str = "",
    value: str = "",
    view: studies.Which = "all",
    format: Literal["json", "csv", "parquet", "words"] = "json",
    limit: Annotated[int, Query(ge=1)] = 100,
) -> Response | Table:
    """Give a pivot by `rows` and `columns`, or else a `view`.

    `all` has every figure, `cases` the main ones, `show` what the study asks for. The format
    `words` is a Table of at most `limit` rows, as people read them.
    """
    studied = _studied(service, id)
    asked = studies.Asked(view, rows or None, columns or None, value or None)
    if format == "words":
        return await service.slow(studies.table, studied, asked, limit)
    content = await service.slow(studies.table_file, studied, asked, format)
    return download(service.jobs.get(id), f".{format}", content, _TYPES[format])


@router.get("/{id}/pictures")
async def pictures(service: Served, id: str) -> list[Drawing]:
    """Give all plots of the cases so far."""
    return await service.slow(studies.pictures, _studied(service, id))


@router.get("/{id}/report", response_class=HTMLResponse)
async def report(service: Served, id: str) -> Response:
    """Give the report of the cases so far, one file without scripts."""
    text = await service.slow(studies.report, _studied(service, id))
    return report_page(service.jobs.get(id), text)


@router.post("/{id}/cases/{number}", status_code=201)
async def open_case(
    service: Served, user: User, id: str, number: Annotated[int, Path(ge=0)], response: Response
) -> Job:
    """Keep a case as a finished solve, with result, plots and exports."""
    found = await service.slow(studies.case, _studied(service, id), number)
    if found is None:
        raise Refusal(
            404, "not-found", f"there is no case {number}", "Use a case number from the table."
        )

    # With this key, opening a case again gives the same job, unless it was solved again. A key
    # admits only one request, which an upgrade of the server may change.
    checksum = zlib.crc32(found.body.model_dump_json().encode())
    key = f"case {id} {number} {found.row.finished_at} {checksum}"
    return located(adopt(service, user, found, key), response)


def _previous(service: Service, identity: str) -> studies.Studied:
    """Return the study that a request names as `previous`."""
    try:
        return _studied(service, identity)
    except Refusal as refusal:
        fix = "Give the id of a study, or leave `previous` out."
        raise refuse(refusal.trouble.code, str(refusal), fix, "previous") from None


def _studied(service: Service, identity: str) -> studies.Studied:
    jobs = service.jobs
    job = jobs.get(identity, "study")
    request = jobs.request(identity)
    store = jobs.study_file(identity)
    return studies.Studied(request, store, service.settings, job.has_ended, job.sizes)
