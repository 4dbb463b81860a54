"""The main loop of a worker process, which turns each task of a batch into a row.

Most tasks ask for the result of a case. The others ask for the baselines of a stored result, or
for the performance of an existing plan after a failure. An error of the planner ends only its own
task, and is recorded in that task's row.
"""

import time
from collections.abc import Iterator
from dataclasses import replace

from planner.models.base.errors import BackendError, CapabilityError, InputError, PlannerError
from planner.solvers.contract import Run
from planner.solvers.failover import Failover
from planner.studies.running.batch import BEGUN, Batch, Task
from planner.studies.running.deployed import evaluate_failover, failover_of
from planner.studies.running.offers import Offer
from planner.studies.running.solving import solve_task
from planner.studies.storage.rows import Row, filled, unpack


def work(batch: Batch, run: Run) -> Iterator[Row]:
    """Yield the rows of a batch; the first in any case, further ones until `run` is to stop."""
    # Both caches are keyed by a packed result, and save unpacking it for every task.
    offers: dict[bytes, Offer] = {}
    failovers: dict[bytes, Failover | None] = {}
    while batch.tasks:
        task = batch.tasks[0]
        start = time.perf_counter()
        try:
            if task.only_compares:
                row = _run_baselines(batch, task, run)
            elif task.deployed is not None:
                row = _evaluate_deployed_plan(batch, task, failovers)
            else:
                result, origin = solve_task(batch, task, offers, run)
                row = filled(batch.row_without_result("answered", origin=origin), result)
                # The next task may reuse this result. Tasks with an equal case reuse that one's
                # result instead, so it stays in the cache.
                if row.document is not None and not task.equal_case:
                    offers = {row.document: Offer(task.name, result)}
        except (CapabilityError, InputError) as error:
            row = batch.row_without_result("refused", str(error))
        except PlannerError as error:
            row = batch.row_without_result(
                "crashed" if isinstance(error, BackendError) else "error", str(error)
            )

        seconds_in_lost_worker = 0.0 if task.rescued is None else task.rescued.seconds
        yield replace(row, seconds=seconds_in_lost_worker + time.perf_counter() - start)

        # After a crash or a lack of memory, this process is not trusted with further tasks.
        if run.stopping() or row.has_crashed or row.stopped_by == "memory":
            return
        batch = batch.after(row)


def _run_baselines(batch: Batch, task: Task, run: Run) -> Row:
    """Return a row that compares the stored result of a task with the problem's baselines."""
    assert task.stored is not None
    result = unpack(task.stored, batch.bases[task.base].read)
    # Baselines never check for a stop. Reporting them as a method makes the parent process kill
    # this worker soon after one.
    run.report(BEGUN)
    return batch.row_without_result("answered", performance=result.performance)


def _evaluate_deployed_plan(
    batch: Batch, task: Task, failovers: dict[bytes, Failover | None]
) -> Row:
    """Return a row with what the plan of the intact system achieves after the task's failure."""
    assert task.deployed is not None
    base = batch.bases[task.base]
    if task.deployed not in failovers:
        failovers[task.deployed] = failover_of(unpack(task.deployed, base.read))

    failed_instance, _, _ = batch.load(task)
    running = evaluate_failover(failovers[task.deployed], failed_instance)
    return batch.row_without_result("answered", running=running)
