"""Stores the progress and the incumbent, the best plan so far, of a running solve.

The solve's listener only notes the latest of each. A thread samples them and writes them to the
store, so that a method that reports often is not held up by the disk.

Progress is shown with a *scale*: the label and unit of the objective. Only the evaluation of a plan
tells these, so the first incumbent is evaluated in a second worker process.
"""

import math
import threading
import time
from contextlib import suppress
from dataclasses import replace

from planner.models.base.errors import PlannerError
from planner.models.base.evaluation import Objective
from planner.models.base.readable import natural_unit
from planner.results import shown
from planner.service import bodies, solves
from planner.service.errands import errand
from planner.service.jobs import Jobs
from planner.service.troubles import Refusal
from planner.solvers.contract import Answer, Budget, Listener, Progress
from planner.studies.running.batch import BEGUN, ENDED, Batch
from planner.studies.storage.rows import Row

PROGRESS_INTERVAL = 0.25
"""Seconds between two events on progress."""
INCUMBENT_INTERVAL = 1.0
"""The least seconds between two incumbents that are stored."""

_PHASES = {BEGUN: "start", ENDED: "re-check"}
"""The names that clients see for the phases before and after the method."""


class Recorder:
    """A context manager that gives the listener for the solve in `batch`.

    `earlier` is the result of an earlier, interrupted run; a worse plan neither replaces it nor
    shows in the progress.
    `budget` limits the worker that evaluates a plan to learn the unit of the objective.
    """

    def __init__(self, jobs: Jobs, batch: Batch, budget: Budget, earlier: Row | None) -> None:
        self._jobs = jobs
        self._batch = batch
        self._budget = budget
        self._earlier = earlier
        self._id = batch.tasks[0].id  # A solve is a batch of one task, which has the job's id.
        self._progress: Progress | None = None
        self._answer: Answer | None = None
        """The incumbent, with its objective and any certificate."""
        self._scale = None if earlier is None else scale_of(earlier)
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._record, daemon=True)

    def __enter__(self) -> Listener:
        self._thread.start()
        return self._listen

    def __exit__(self, *error: object) -> None:
        self._is_over.set()
        self._thread.join()

    def _listen(self, progress: Progress, answer: Answer | None) -> None:
        if self._earlier is not None and is_worse(progress.objective, self._earlier):
            progress = replace(progress, objective=self._earlier.objective)
        self._progress = progress
        if answer and answer.plan is not None and not is_worse(answer.objective, self._earlier):
            self._answer = answer

    def _record(self) -> None:
        """Store what has changed at regular intervals, and the incumbent once more at the end."""
        stored_progress: tuple[Progress, bodies.Scale | None] | None = None
        stored_answer: Answer | None = None
        next_incumbent_time = 0.0
        is_over = False
        while not is_over:
            is_over = self._is_over.wait(PROGRESS_INTERVAL)
            # Other threads replace these, so each is read once.
            progress, scale, answer = self._progress, self._scale, self._answer

            with suppress(Refusal):  # What the store does not take is tried again next time.
                is_due = is_over or time.monotonic() > next_incumbent_time
                if answer is not None and answer is not stored_answer and is_due:
                    self._jobs.keep_incumbent(self._id, solves.pack_incumbent(answer))
                    is_first_incumbent = stored_answer is None
                    if is_first_incumbent and scale is None and not is_over:
                        self._find_scale_in_background(answer)
                    stored_answer = answer
                    next_incumbent_time = time.monotonic() + INCUMBENT_INTERVAL

                if progress is not None and (progress, scale) != stored_progress and not is_over:
                    self._jobs.change(self._id, progress=_progress_body(progress, scale))
                    stored_progress = (progress, scale)

    def _find_scale_in_background(self, answer: Answer) -> None:
        plan = solves.pack_incumbent(Answer(plan=answer.plan))
        threading.Thread(target=self._find_scale, args=(plan,), daemon=True).start()

    def _find_scale(self, incumbent: bytes) -> None:
        """Set the scale from a serialised incumbent; if that fails, progress has no scale."""
        if not self._is_over.wait(
            PROGRESS_INTERVAL
        ):  # A solve that ends at once needs no second worker.
            with suppress(PlannerError, MemoryError):
                row = errand(self._budget, solves.verify_incumbent, self._batch, incumbent)
                self._scale = scale_of(row)


def is_worse(objective: float | None, earlier: Row | None) -> bool:
    """Return whether an objective, `None` without a plan, is worse than that of an earlier run."""
    if earlier is None or earlier.objective is None or objective == earlier.objective:
        return False
    if objective is None:
        return True

    is_larger = objective > earlier.objective
    return is_larger if earlier.sense == "min" else not is_larger


def _progress_body(progress: Progress, scale: bodies.Scale | None) -> bodies.Progress:
    """Return a method's progress for clients, without the values that JSON cannot hold."""
    values = {"objective": progress.objective, "bound": progress.bound, "gap": progress.gap}
    finite = {
        name: value for name, value in values.items() if value is not None and math.isfinite(value)
    }
    phase = _PHASES.get(progress.phase, progress.phase)
    return bodies.Progress(elapsed=progress.elapsed, phase=phase, scale=scale, **finite)


def scale_of(row: Row) -> bodies.Scale | None:
    """Return the label and the unit in which a row's objective is shown."""
    if row.objective_name is None or row.objective is None:
        return None
    objective = Objective(
        name=row.objective_name, value=row.objective, unit=row.unit, sense=row.sense
    )
    unit = shown.objective_unit(row.problem, objective)

    # A physical quantity gets a unit that suits its size: 0.25 s has the factor 0.001 and `ms`.
    # Other units stay as they are, and `1` marks a pure number.
    dimension = shown.dimension_of(unit)
    if dimension is not None:
        factor, unit_name = natural_unit(objective.value or 0.0, dimension)
    else:
        factor = 1.0
        unit_name = "" if unit == "1" else str(unit)
    label = shown.objective_label(row.problem, objective)
    return bodies.Scale(label=label, unit=unit_name, factor=factor)
