"""The messages that a study sends to its workers: tasks, grouped into batches.

A task is one case (an instance with some changes, a method and a seed) with all that the store
knows about it. A worker handles the tasks of a batch in order, and replies to each with a `Row`,
the record that the store keeps of a case.

A case can often skip its search by reusing the plan and certificate of another case, its donor.
Results travel as documents, which are results packed into bytes.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from planner.api.anytime import CUTOFF
from planner.api.request import AUTO, Request
from planner.api.running import Finished
from planner.api.schemes import with_scheme
from planner.loading.changes.overrides import Override
from planner.loading.migration import current_method
from planner.models.base.instance import Instance
from planner.solvers.contract import Budget, Listener
from planner.studies.definition.cases import Base, Case
from planner.studies.storage.rows import Outcome, Row

BEGUN, ENDED = "method begun", "method ended"
"""Phases that a worker reports before and after a method; the time limit applies in between."""
MAX_BATCH_SIZE = 32
"""Maximum number of tasks in a batch."""
BATCHES_PER_WORKER = 4
"""Several batches for each worker even out their different run times."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Donor:
    """A case whose packed result is offered to another; `name` and `base` are as in `Task`."""

    name: str
    base: int
    document: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Task:
    """One case to solve, unless `only_compares` or `deployed` asks for something else."""

    id: str
    """The identity of the case, under which its row is stored."""
    name: str = ""
    base: int = 0
    """The index in `Batch.bases` of the instance to which `changes` apply."""
    changes: tuple[Override, ...] = ()
    method: str = AUTO
    seed: int = 0
    attempt: int = 1
    """2 for a case that is tried again after a crash."""

    equal_case: Donor | None = None
    """A case whose instance is the same up to names."""
    neighbour: Donor | None = None
    """An earlier case along an axis of the study, whose plan may be optimal for this one too."""
    reuses_previous_task: bool = False
    """Whether the task before it in its batch becomes its `neighbour` once that is solved."""

    previous: bytes | None = None
    """The result of an unfinished attempt, whose plan is kept unless a better one is found."""
    requested_start: bytes | None = None
    """The result that a client of the service named as `previous`, and may have deployed."""
    stored: bytes | None = None
    """The case's result in the store. One from another version of the planner is kept if it still
    passes verification."""
    rescued: Finished | None = None
    """The best answer of a worker that crashed or was killed; it only has to be verified."""

    only_compares: bool = False
    """Whether to compare `stored` with baselines, such as ECMP, instead of solving. The row then
    has only that comparison, in `performance`."""
    deployed: bytes | None = None
    """For a case with a failure: the result without the failure, whose plan is to be evaluated on
    this case. The row then has only the values of that plan, in `running`."""

    @classmethod
    def for_case(cls, identity: str, case: Case) -> Self:
        """Return the task that solves a case from scratch."""
        return cls(
            id=identity,
            name=case_title(case),
            base=case.variant.base,
            changes=case.variant.changes,
            method=case.method,
            seed=case.seed or 0,
        )


def case_title(case: Case) -> str:
    """Return the name by which notes refer to a case, such as `spines = 4, leaves = 8`."""
    return ", ".join(f"{name} = {level.label}" for name, level in case.variant.levels.items())


@dataclass(frozen=True, slots=True)
class Batch:
    """Tasks for one worker, and what they share; the budget has a time limit."""

    problem: str
    bases: tuple[Base, ...]
    budget: Budget
    options: Mapping[str, Any]
    tasks: tuple[Task, ...] = ()

    @property
    def search_budget(self) -> Budget:
        """The budget that is passed to the methods.

        A method plans its work to fill a `time_limit`. If the user gave none, the study's default
        only guards against endless cases (`is_safeguard`). It is then passed on as a `cutoff`,
        which stops a method but adds no work.
        """
        if not self.budget.is_safeguard:
            return self.budget
        return replace(self.budget, time_limit=None, cutoff=self.budget.time_limit)

    @property
    def search_seconds(self) -> float:
        """The seconds allowed for the search, which a row records for comparison with later runs.

        Under the study's default limit, the method `auto` keeps its own limit of `CUTOFF` seconds.
        """
        limit = self.budget.time_limit or 0.0
        return min(limit, CUTOFF) if self.budget.is_safeguard else limit

    def load(self, task: Task, progress: Listener | None = None) -> tuple[Instance, str, Request]:
        """Return the instance, method and request of a task, with its scheme applied.

        A study may name a removed method, whose successor then runs.
        """
        instance = self.bases[task.base].changed(task.changes)
        request = Request(
            budget=self.search_budget, seed=task.seed, options=self.options, progress=progress
        )
        return with_scheme(instance, current_method(self.problem, task.method), request)

    def row_without_result(self, outcome: Outcome, message: str | None = None, **more: Any) -> Row:
        """Return the row of the first task, without a result."""
        task = self.tasks[0]
        return Row(
            id=task.id,
            problem=self.problem,
            method=task.method,
            seed=task.seed,
            time_limit=self.search_seconds,
            attempts=task.attempt,
            outcome=outcome,
            message=message,
            **more,
        )

    def after(self, row: Row) -> "Batch":
        """Return the remaining batch, after the first task has ended with `row`."""
        done, *rest = self.tasks
        if rest and rest[0].reuses_previous_task and row.document is not None:
            donor = Donor(name=done.name, base=done.base, document=row.document)
            rest[0] = replace(rest[0], neighbour=donor)
        return replace(self, tasks=tuple(rest))


def batch_size(tasks: int, workers: int) -> int:
    """Return how many of some independent tasks go into one batch."""
    return max(1, min(MAX_BATCH_SIZE, tasks // (BATCHES_PER_WORKER * workers)))
