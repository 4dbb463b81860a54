"""Verifies the finished jobs of earlier releases once, so that the list marks the outdated ones."""

import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from planner.models.base.errors import PlannerError
from planner.results.outdated import why_outdated
from planner.results.version import VERSION
from planner.service.bodies import Job
from planner.service.errands import errand
from planner.service.routes import Service
from planner.service.solves import Solved
from planner.service.studies import Studied
from planner.service.troubles import Refusal


def start_verifying(service: Service) -> None:
    """Judge such jobs in the background, if there are any."""
    with suppress(Refusal):  # The store is unusable.
        if jobs := service.jobs.of_earlier_releases():
            threading.Thread(target=_verify_all, args=(service, jobs), daemon=True).start()


def _verify_all(service: Service, jobs: Sequence[Job]) -> None:
    for job in jobs:
        # A job that fails is tried again by the next server.
        with suppress(PlannerError, Refusal, MemoryError):
            _verify(service, job)


def _verify(service: Service, job: Job) -> None:
    """Judge a job in a worker. A closing server's store is not touched."""
    jobs = service.jobs
    with jobs.lock:
        if service.runner.is_closing:
            return
        request = jobs.request(job.id)
        document = jobs.document(job.id) if job.has_result and job.kind == "solve" else None

    fields = {}
    if job.kind == "study":
        store = jobs.study_file(job.id)
        studied = Studied(
            request,
            store,
            service.settings,
            has_ended=True,
            sizes=job.sizes,
            is_earlier=not job.accepted_by,
        )
        fields = errand(service.budget, judged_study, studied)
    elif document is not None:
        fields = errand(service.budget, judged_solve, Solved(request, document))

    with jobs.lock:
        if not service.runner.is_closing:
            jobs.change(job.id, verified_by=VERSION, **fields)


def judged_solve(solved: Solved) -> dict[str, Any]:
    """Return today's headline of a solve, and whether it is outdated; runs in a worker."""
    result = solved.result()
    is_outdated = why_outdated(result) is not None
    return {"outdated": is_outdated, "headline": result.headline, "warnings": len(result.warnings)}


def judged_study(studied: Studied) -> dict[str, Any]:
    """Return today's headline of a study, and whether a case is outdated; runs in a worker."""
    run = studied.results()
    if not run.rows:
        return {}
    return {"outdated": any(entry.is_outdated for entry in run), "headline": run.headline}
