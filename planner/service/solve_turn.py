"""Runs a solve in a worker for one turn: until it ends, is stopped or is preempted.

The best plan so far, the incumbent, is stored while the solve runs. A later turn solves again, and
falls back on that plan if it is cut short with a worse one.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from planner.models.base.errors import PlannerError
from planner.service import intake, solves
from planner.service.bodies import Job, SolveBody
from planner.service.earlier_requests import earlier_solve
from planner.service.endings import solved_fields, stopped_fields
from planner.service.errands import errand
from planner.service.jobs import Jobs
from planner.service.recorder import Recorder, is_worse
from planner.service.scheduler import Ticket
from planner.service.settings import Settings
from planner.solvers.child import Child
from planner.solvers.contract import Budget
from planner.studies.running.local import attend
from planner.studies.storage.rows import Row


def run_solve(
    job: Job,
    ticket: Ticket,
    jobs: Jobs,
    settings: Settings,
    supervise: Callable[[Child], bool],
    *,
    is_resumed: bool,
) -> dict[str, Any]:
    """Return the final fields of the job, with its result under `row` if there is one.

    `supervise` is called regularly with the worker, and raises `Requeue` to preempt the solve.
    `is_resumed` says whether a restart of the server has interrupted the job.
    """
    errand_budget = Budget(time_limit=2 * settings.errand_time)
    body = SolveBody.model_validate_json(jobs.request(job.id))
    if job.accepted_by is None:
        body = errand(errand_budget, earlier_solve, body)
    batch = errand(errand_budget, intake.batch_of, body, settings, job.id)

    # A solve that continues a stopped one has that plan as its first incumbent.
    requested_start, incumbent = jobs.starts(job.id)
    task = replace(batch.tasks[0], requested_start=requested_start)
    best: Row | None = None
    if requested_start is not None:
        with suppress(PlannerError):  # It may be the plan of another instance.
            best = errand(errand_budget, solves.verify_continued, batch, requested_start)

    # Verify the incumbent of an earlier turn. It can be a warm start only after a restart: after
    # preemption, that could lead to another plan than on an idle server.
    if incumbent is not None:
        with suppress(PlannerError):  # Another version may have stored it.
            stored = errand(errand_budget, solves.verify_incumbent, batch, incumbent)
            if _replaces(stored, best):
                best = stored
            if is_resumed and best is not None:
                task = replace(task, previous=best.document)
    batch = replace(batch, tasks=(task,))

    ticket.began = time.monotonic()  # Loading does not count against the job's time slice.
    with Recorder(jobs, batch, replace(errand_budget, workers=1), best) as listener:
        for row in attend(batch, ticket.stop, listener, supervise=supervise):
            if _replaces(row, best):
                best = row
    if best is None:
        return stopped_fields(job)

    # Add the comparison with the baselines, and word the headline.
    headline = None
    if best.document is not None:
        solved = solves.Solved(body.model_dump_json(), best.document)
        with suppress(PlannerError, MemoryError):  # The result is worth keeping without these.
            headline, document = errand(errand_budget, solves.compared, solved)
            best = replace(best, document=document)
    return {"row": best, **solved_fields(best, headline)}


def _replaces(new: Row, earlier: Row | None) -> bool:
    """Return whether to report this turn's row; a row has a `document` if it has a result."""
    if not (earlier and earlier.document):
        return True
    if not new.document:
        return False

    # A complete run stands even if it is worse, so that preemption does not change the answer.
    is_complete = new.stopped_by in (None, "time", "gap") and new.objective is not None
    return is_complete or not is_worse(new.objective, earlier)
