"""The FastAPI application of `planner serve`: routes, web page, errors and OpenAPI document."""

from pathlib import Path
from typing import Any

from fastapi import FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import FileResponse, HTMLResponse
from fastapi.staticfiles import StaticFiles
from starlette.exceptions import HTTPException
from starlette.routing import compile_path

from planner.loading.words import quote, shorten
from planner.models.base.errors import Finding, InputError
from planner.results.version import VERSION
from planner.service.api_page import api_page
from planner.service.guard import Guard, answer
from planner.service.routes import Service, general, imports, jobs, solves, studies
from planner.service.troubles import MEDIA_TYPE, Refusal

# For the reference of error codes: the meaning of each code, an example, and the fix.
INPUT_ERRORS = {
    "request-invalid": (
        "A key or parameter of a request is missing, unknown or of the wrong type (HTTP 422).",
        '`{"seed": "one"}`',
        "See the page `/docs`.",
    ),
}

STATIC = Path(__file__).with_name("static")

_PROBE_INTERVAL = 0.1
"""Seconds between the trial writes of `/healthz`, which anyone can request."""
_MAX_FAILURES = 50
"""Validation errors of one request that are reported."""
_SCHEMA_FIX = "The page `/docs` describes every route."
_STATUS_MEANINGS = {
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
    # Every error response has the same body, a `Trouble` (problem details, RFC 9457).
    content = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Trouble"}}}
    error_responses: dict[int | str, dict[str, Any]] = {
        status: {"description": meaning, "content": content}
        for status, meaning in _STATUS_MEANINGS.items()
    }
    app = _Application(
        title="topoplan",
        summary="Plans with a bound that can be verified without a solver.",
        version=VERSION,
        openapi_url="/v1/openapi.json",
        # FastAPI's documentation pages load scripts from the internet.
        docs_url=None,
        redoc_url=None,
        redirect_slashes=False,
        generate_unique_id_function=lambda route: "_".join(map(str, (*route.tags, route.name))),
        responses=error_responses,
        exception_handlers={
            RequestValidationError: _answer_invalid,
            HTTPException: _answer_no_route,
        },
    )
    app.state.service = service
    # `Guard` checks the host, origin, token and body of requests, and answers the routes' errors.
    app.add_middleware(Guard, settings=service.settings)

    add_api_routes(app)
    app.add_route("/", lambda request: FileResponse(STATIC / "index.html"))
    app.add_route("/docs", lambda request: HTMLResponse(api_page(app.openapi())))
    app.add_route("/healthz", _healthz)
    app.mount("/static", StaticFiles(directory=STATIC))
    return app


def add_api_routes(app: FastAPI) -> None:
    """Add the routes that the OpenAPI document describes."""
    routers = (general.router, imports.router, solves.router, studies.router)
    for router in (*routers, jobs.router_of("solve"), jobs.router_of("study")):
        app.include_router(router)


class _Application(FastAPI):
    """An application whose OpenAPI document declares the token, if the server has one."""

    def openapi(self) -> dict[str, Any]:
        document = super().openapi()
        if self.state.service.settings.token is not None:
            scheme = {"type": "http", "scheme": "bearer"}
            document["components"]["securitySchemes"] = {"token": scheme}
            document["security"] = [{"token": []}]
        return document


def _healthz(request: Request) -> Response:
    """Answer 503 if the server is shutting down or cannot write its store of jobs, else 200."""
    service: Service = request.app.state.service
    is_down = service.runner.is_closing or service.jobs.store_error(_PROBE_INTERVAL)
    return Response(status_code=503 if is_down else 200)


async def _answer_invalid(request: Request, error: RequestValidationError) -> Response:
    """Report FastAPI's validation errors, with one finding for each key of the request."""
    messages_by_key: dict[str, list[str]] = {}
    for failure in error.errors()[:_MAX_FAILURES]:
        # A location reads like ("body", "seed", ...), or just ("body",) for the whole body.
        source, *keys = failure["loc"]
        key = shorten(str(keys[0] if keys else source))
        messages_by_key.setdefault(key, []).append(failure["msg"].lower())

    findings = []
    for key, messages in messages_by_key.items():
        message = f"`{key}`: {', or '.join(messages)}"
        findings.append(Finding(code="request-invalid", message=message, fix=_SCHEMA_FIX, path=key))
    return answer(request, InputError(findings))


async def _answer_no_route(request: Request, error: HTTPException) -> Response:
    """Report an unknown path (404), or a method that the path does not have (405)."""
    path = request.scope["path"]
    detail = f"there is no {request.method} {quote(path)}"
    response = answer(request, Refusal(error.status_code, "not-found", detail, _SCHEMA_FIX))
    if error.status_code == 405:
        response.headers["Allow"] = ", ".join(_allowed_methods(request.app, path)).upper()
    return response


def _allowed_methods(app: FastAPI, path: str) -> list[str]:
    """Return all methods of a path; Starlette names only those of its first route."""
    for template, operations in app.openapi()["paths"].items():
        pattern, _, _ = compile_path(template)
        if pattern.match(path):
            return list(operations)
    return ["get"]  # The page, its files and `/healthz` are not in the OpenAPI document.
