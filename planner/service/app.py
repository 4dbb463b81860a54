"""The application: routes, page, errors, and its OpenAPI document."""

from pathlib import Path
from typing import Any

from fastapi import FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import FileResponse
from fastapi.staticfiles import StaticFiles
from starlette.exceptions import HTTPException
from starlette.routing import compile_path

from planner.loading.words import quote, shorten
from planner.models.base.errors import Finding, InputError
from planner.results.version import VERSION
from planner.service.guard import Guard, answer
from planner.service.routes import Service, general, imports, jobs, solves, studies
from planner.service.troubles import MEDIA_TYPE, Refusal

INPUT_ERRORS = {
    "request-invalid": (
        "A key or parameter of a request is missing, unknown or of the wrong type (HTTP 422).",
        '`{"seed": "one"}`',
        "See `/v1/openapi.json`.",
    ),
}

STATIC = Path(__file__).with_name("static")

_PROBE_INTERVAL = 0.1
"""Seconds between the trial writes of `/healthz`, which anyone can request."""
_SEE = "`/v1/openapi.json` describes every route."
_ERRORS = {
    400: "The body is not JSON, or the host is not this server.",
    401: "The token is missing or wrong.",
    403: "The request comes from another origin.",
    404: "Not found.",
    409: "The job is not in a state for this, or the key was used for another request.",
    410: "This part of the job was lost when the store was damaged.",
    413: "The body is too large.",
    415: "The body is not `application/json`.",
    422: "The request has errors; `findings` lists them.",
    429: "The queue is full, or too many streams are open.",
    500: "The planner failed; the log has more.",
    503: "The server is shutting down, or its store cannot be used.",
}


def application(service: Service) -> FastAPI:
    """Return the ASGI application of a service."""
    content = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Trouble"}}}
    app = _Application(
        title="topoplan",
        summary="Plans with a bound that can be verified without a solver.",
        version=VERSION,
        openapi_url="/v1/openapi.json",
        # Their pages load scripts from the internet.
        docs_url=None,
        redoc_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: "_".join(map(str, (*route.tags, route.name))),
        responses={code: {"description": why, "content": content} for code, why in _ERRORS.items()},
        exception_handlers={RequestValidationError: _invalid, HTTPException: _no_route},
    )
    app.state.service = service
    app.add_middleware(Guard, settings=service.settings)
    own = (general.router, imports.router, solves.router, studies.router)
    for router in (*own, jobs.router_of("solve"), jobs.router_of("study")):
        app.include_router(router)
    app.add_route("/", lambda request: FileResponse(STATIC / "index.html"))
    app.add_route("/healthz", _healthz)
    app.mount("/static", StaticFiles(directory=STATIC))
    return app


class _Application(FastAPI):
    def openapi(self) -> dict[str, Any]:
        document = super().openapi()
        if self.state.service.settings.token is not None:
            scheme = {"type": "http", "scheme": "bearer"}
            document["components"]["securitySchemes"] = {"token": scheme}
            document["security"] = [{"token": []}]
        return document


def _healthz(request: Request) -> Response:
    service: Service = request.app.state.service
    is_down = service.runner.is_closing or service.jobs.store_error(_PROBE_INTERVAL)
    return Response(status_code=503 if is_down else 200)


async def _invalid(request: Request, error: RequestValidationError) -> Response:
    messages: dict[str, list[str]] = {}
    for failure in error.errors()[:50]:
        messages.setdefault(shorten(str(failure["loc"][:2][-1])), []).append(failure["msg"].lower())
    findings = (
        Finding(
            code="request-invalid", message=f"`{key}`: {', or '.join(said)}", fix=_SEE, path=key
        )
        for key, said in messages.items()
    )
    return answer(request, InputError(findings))


async def _no_route(request: Request, error: HTTPException) -> Response:
    path = request.scope["path"]
    detail = f"there is no {request.method} {quote(path)}"
    response = answer(request, Refusal(error.status_code, "not-found", detail, _SEE))
    if error.status_code == 405:
        # Starlette names the methods of the first route that has the path, not of all.
        paths = request.app.openapi()["paths"]
        known = (paths[each] for each in paths if compile_path(each)[0].match(path))
        response.headers["Allow"] = ", ".join(next(known, ["get"])).upper()
    return response
