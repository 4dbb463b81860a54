"""The routes under `/v1`, and the service that they share."""

import re
import unicodedata
from collections.abc import Callable
from typing import Annotated, Any

import anyio.to_thread
from fastapi import Depends, Header, Request, Response
from fastapi.responses import HTMLResponse

from planner.service.bodies import Job, Problem
from planner.service.errands import errand
from planner.service.guard import REPORT_POLICY
from planner.service.jobs import Jobs
from planner.service.runner import Runner
from planner.service.settings import Settings
from planner.service.troubles import Refusal
from planner.solvers.contract import Budget

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "server-stopping": (
        "The server is shutting down and takes no new job (HTTP 503).",
        "a restart",
        "Try again after `Retry-After` seconds.",
    ),
}

PATHS = {"solve": "/v1/solves", "study": "/v1/studies"}
"""The address of the collection of each kind of job."""

_MAX_ERRANDS = 4
"""Errands of each queue that run at once."""
_MAX_STEM = 60
"""Characters of a job's name in the name of a download."""


class Service:
    """The state that the routes of one server share.

    Routes delegate their computations to worker processes, as *errands*. Quick and slow errands
    queue separately, so that no check of an instance waits behind a plot.
    """

    def __init__(self, jobs: Jobs, settings: Settings) -> None:
        self.jobs = jobs
        self.settings = settings
        self.runner = Runner(jobs, settings)
        """Runs the queued solves and studies."""
        self.budget = Budget(time_limit=settings.errand_time, workers=1)
        """The limits of each errand."""
        self.streams = 0
        """The number of open event streams."""
        self.problems: list[Problem] = []
        """The catalog, cached by its first request."""

        concurrency = min(settings.workers + 1, _MAX_ERRANDS)
        self._quick = anyio.CapacityLimiter(concurrency)
        self._slow = anyio.CapacityLimiter(concurrency)

    async def quick[*Arguments, Value](
        self, function: Callable[[*Arguments], Value], *given: *Arguments
    ) -> Value:
        """Return the value of an errand that mostly takes milliseconds."""
        return await anyio.to_thread.run_sync(
            lambda: errand(self.budget, function, *given), limiter=self._quick
        )

    async def slow[*Arguments, Value](
        self, function: Callable[[*Arguments], Value], *given: *Arguments
    ) -> Value:
        """Return the value of an errand that may take seconds."""
        return await anyio.to_thread.run_sync(
            lambda: errand(self.budget, function, *given), limiter=self._slow
        )

    def check_capacity(self) -> None:
        """Refuse a new job before any work is spent on it."""
        if self.runner.is_closing:
            raise Refusal(503, "server-stopping", "the server is shutting down", "Try again later.")
        self.jobs.check_capacity()


async def _service(request: Request) -> Service:
    service: Service = request.app.state.service
    return service


async def _user(request: Request) -> Any:
    return request.state.user


# Types for the parameters of routes, from which FastAPI fills in the service, the name of the user
# (`None` if unknown), and the header by which a repeated request is recognised.
Served = Annotated[Service, Depends(_service)]
User = Annotated[str | None, Depends(_user)]
Key = Annotated[
    str, Header(alias="Idempotency-Key", max_length=200, description="Same key, same job.")
]


def located(job: Job, response: Response) -> Job:
    """Return a job, with its address in `Location`."""
    response.headers["Location"] = f"{PATHS[job.kind]}/{job.id}"
    return job


def download(job: Job, ending: str, content: bytes, media_type: str) -> Response:
    """Return a file to download, named after its job and with an `ending` such as `.svg`."""
    return Response(
        content, headers=_content_disposition("attachment", job, ending), media_type=media_type
    )


def report_page(job: Job, text: str) -> Response:
    """Return a report, under a policy that allows its styles and no script."""
    headers = {
        "Content-Security-Policy": REPORT_POLICY,
        **_content_disposition("inline", job, ".html"),
    }
    return HTMLResponse(text, headers=headers)


def gives(*media_types: str) -> dict[int | str, dict[str, Any]]:
    """Return the OpenAPI description of an answer that is no JSON.

    A generated client discards a body that has no schema.
    """
    content = {}
    for media_type in media_types:
        schema = {"type": "string"}
        if not media_type.startswith("text/"):
            schema["format"] = "binary"
        content[media_type] = {"schema": schema}
    return {200: {"content": content}}


def _content_disposition(disposition: str, job: Job, ending: str) -> dict[str, str]:
    """Return the header that names a file after its job, in ASCII letters and digits."""
    # NFKD splits accents from their letters, and the range removes them. A job `Réseau (v2)` gets
    # the stem `Reseau_v2`.
    unaccented = re.sub(r"[\u0300-\u036f]", "", unicodedata.normalize("NFKD", job.name))
    stem = "_".join(re.findall("[A-Za-z0-9]+", unaccented))[:_MAX_STEM] or job.kind
    return {"Content-Disposition": f'{disposition}; filename="{stem}{ending}"'}
