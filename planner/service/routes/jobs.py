"""Routes that solves and studies have alike: list, watch, stop, pin, delete."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Annotated

from fastapi import APIRouter, Depends, Header, Query, Request, Response
from fastapi.sse import EventSourceResponse, format_sse_event

from planner.service.bodies import Job, Kind, SolveBody
from planner.service.intake import StudyBody
from planner.service.routes import PATHS, Served, Service, User, gives
from planner.service.troubles import Refusal

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "streams-full": (
        "As many event streams are open as the server allows (HTTP 429).",
        "the 51st",
        "Poll the job instead.",
    ),
}

POLL_SECONDS = 0.5
"""Time between two checks whether the client of a quiet stream is still there."""
POLLS_PER_PING = 30
"""Polls without an event between two pings, which keep a proxy from closing a quiet stream."""


def router_of(kind: Kind) -> APIRouter:
    """Return the routes of one kind of job."""
    # FastAPI fills in the parameters of the types `Served` (the server's state) and `User`.
    # Each route first calls `jobs.get(id, kind)`, which answers 404 unless such a job exists.
    router = APIRouter(prefix=PATHS[kind], tags=[kind])

    @router.get("")
    def newest(
        service: Served,
        before: str = "",
        limit: Annotated[int, Query(ge=1, le=500)] = 50,
        only_pinned: bool = False,
    ) -> list[Job]:
        """List jobs, the newest first; `before` is the last id of the page before."""
        return service.jobs.newest(kind, before, limit, only_pinned=only_pinned)

    @router.get("/{id}")
    async def job(service: Served, id: str) -> Job:
        """Tell state, last progress and headline."""
        return service.jobs.get(id, kind)

    @router.get("/{id}/request", response_model=SolveBody if kind == "solve" else StudyBody)
    def request(service: Served, id: str) -> Response:
        """Give the body that makes this job again."""
        text = service.jobs.request(service.jobs.get(id, kind).id)
        return Response(text, media_type="application/json")

    @router.get(
        "/{id}/events",
        dependencies=[Depends(_count_stream)],
        response_class=Response,
        responses=gives("text/event-stream") | {204: {"description": "All events were sent."}},
    )
    async def events(
        service: Served,
        request: Request,
        id: str,
        last: Annotated[int, Header(alias="Last-Event-ID", ge=0, le=2**53)] = 0,
    ) -> Response:
        """Stream `state` (a Job), `progress` (Progress), `cases` (Cases), at last `end` (a Job)."""
        # A client that reconnects sends the number of the last event that it received.
        has_sent_all = service.jobs.events(service.jobs.get(id, kind).id, last) is None
        if has_sent_all:
            return Response(status_code=204)  # Else a browser would reconnect for ever.
        stream = _stream(service, request, id, last)
        # The header tells nginx to pass on each event at once.
        return EventSourceResponse(stream, headers={"X-Accel-Buffering": "no"})

    @router.post("/{id}/stop", status_code=202)
    async def stop(service: Served, user: User, id: str) -> Job:
        """Stop the job and keep its best plan or its finished cases; idempotent."""
        return service.runner.stop(service.jobs.get(id, kind).id, user)

    @router.post("/{id}/pin")
    async def pin(service: Served, id: str, pinned: bool = True) -> Job:
        """Protect the job from the removal of old ones, or undo that."""
        return service.jobs.change(service.jobs.get(id, kind).id, pinned=pinned)

    @router.delete("/{id}", status_code=204)
    def delete(service: Served, user: User, id: str) -> None:
        """Remove a job that is not running."""
        service.jobs.delete(service.jobs.get(id, kind).id, user)

    return router


async def _count_stream(service: Served) -> AsyncIterator[None]:
    """Count a stream for as long as it is open, or refuse it at the server's limit."""
    if service.streams >= service.settings.streams:
        detail = f"{service.streams} streams are open already"
        raise Refusal(429, "streams-full", detail, "Poll the job instead.")

    service.streams += 1
    try:
        yield
    finally:
        service.streams -= 1


async def _stream(
    service: Service, request: Request, identity: str, last_sent: int
) -> AsyncIterator[bytes]:
    """Yield the events of a job after number `last_sent`, until none is left to come."""
    loop = asyncio.get_running_loop()
    has_news = asyncio.Event()
    quiet_polls = 0
    while not service.runner.is_closing and not await request.is_disconnected():
        # Watch before reading, so that an event between the read and the wait is not missed.
        has_news.clear()
        # `watched` calls the function, from any thread, when the job gets a new event.
        with service.jobs.watched(identity, lambda: loop.call_soon_threadsafe(has_news.set)):
            events = service.jobs.events(identity, last_sent)
            if events is None:  # The job has ended, and all its events were sent.
                return
            if not events:
                with suppress(TimeoutError):
                    await asyncio.wait_for(has_news.wait(), POLL_SECONDS)

        for number, kind, data in events:
            yield format_sse_event(data_str=data, event=kind, id=str(number))
            last_sent = number

        quiet_polls = 0 if events else quiet_polls + 1
        if quiet_polls % POLLS_PER_PING == POLLS_PER_PING - 1:
            yield format_sse_event(comment="ping")
