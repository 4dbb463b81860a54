"""Routes that make no job: what exists, check, evaluate, verify."""

from typing import Annotated, Any

from fastapi import APIRouter, Path, Response

from planner.api.schema import schema as schema_of
from planner.api.schema import schema_kinds
from planner.catalog import names
from planner.loading.words import quote, suggest
from planner.results.result import Result
from planner.results.verification import Verification
from planner.results.version import VERSION
from planner.service import bodies, catalogue, checks, result_files, solves
from planner.service.routes import Served, Service
from planner.service.troubles import Refusal

router = APIRouter(prefix="/v1", tags=["general"])

Name = Annotated[str, Path(examples=["rcpsp"])]


@router.get("/health")
def health(service: Served) -> bodies.Health:
    """Tell the version, how busy the server is, and whether it can store jobs."""
    jobs, settings = service.jobs, service.settings
    return bodies.Health(
        version=VERSION,
        queue=jobs.count("queued"),
        running=jobs.count("running") + jobs.count("stopping"),
        workers=settings.workers,
        streams=service.streams,
        max_time=settings.max_time,
        max_body=settings.body,
        error=jobs.store_error() or _first_study_error(service),
    )


def _first_study_error(service: Service) -> bodies.Trouble | None:
    errors = service.runner.study_errors.copy()  # The threads of studies change the original.
    return next(iter(errors.values()), None)


@router.get("/problems")
async def problems(service: Served) -> list[bodies.Problem]:
    """List the problems with their methods, exports and scenarios."""
    service.problems = service.problems or await service.quick(catalogue.offered)
    return service.problems


@router.get("/problems/titles")
def titles() -> list[bodies.ProblemTitle]:
    """List the problems without their methods, which is faster."""
    return catalogue.titles()


@router.get("/problems/{problem}/examples")
def examples(problem: Name) -> list[bodies.Example]:
    """Give the commented template of a problem, then its shipped instances and studies."""
    if problem not in names():
        fix = suggest(problem, names(), "problems")
        raise Refusal(404, "problem-unknown", f"there is no problem {quote(problem)}", fix)
    return catalogue.examples(problem)


@router.get("/schemas/{name:path}")
async def schema(service: Served, name: Name) -> dict[str, Any]:
    """Give a JSON Schema: `result`, `PROBLEM`, `PROBLEM/plan` or `PROBLEM/certificate`."""
    if name not in schema_kinds():
        fix = suggest(name, schema_kinds(), "kinds")
        raise Refusal(404, "schema-unknown", f"there is no schema {quote(name)}", fix)
    return await service.quick(schema_of, name)


@router.post("/check")
async def check(service: Served, body: bodies.SolveBody) -> bodies.Checked:
    """Find all errors of a solve, or of a study in `instance`; the status is 200 either way."""
    return await service.quick(checks.check, body, service.settings)


@router.post("/evaluate", response_model=Result)
async def evaluate(service: Served, body: bodies.EvaluateBody) -> Response:
    """Compute the objective and metrics of any plan."""
    return Response(await service.slow(solves.evaluated, body), media_type="application/json")


@router.post("/verify")
async def verify(service: Served, body: bodies.ResultBody) -> Verification:
    """Verify a result and its proof without a solver."""
    return await service.slow(result_files.verified, body)
