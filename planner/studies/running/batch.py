"""Cases in a worker process, one after the other: load, take an offer or solve, judge, pack."""

import contextlib
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from planner.api.anytime import CUTOFF
from planner.api.request import AUTO, Request, choose_method, prepared, variants
from planner.api.running import Finished, run_method
from planner.api.schemes import with_scheme
from planner.api.solve import solve_loaded
from planner.catalog import get
from planner.catalog.problem import resolve
from planner.loading.changes.overrides import Override
from planner.models.base.errors import (
    AuditError,
    BackendError,
    CapabilityError,
    InputError,
    PlannerError,
)
from planner.models.base.instance import Instance
from planner.results.performance import performance_of
from planner.results.result import Result
from planner.results.verify import verify
from planner.solvers.contract import Budget, Method, Run
from planner.solvers.failover import Failover
from planner.studies.definition.cases import Base
from planner.studies.running.deployed import evaluate_failover, failover_of
from planner.studies.running.offers import Offer
from planner.studies.storage.rows import Origin, Outcome, Row, filled, unpack

BEGUN, ENDED = "method begun", "method ended"
"""Phases that are reported before and after a method; the deadline holds between them."""
LONGEST = 32
"""Cases of a batch at most."""
BATCHES_PER_WORKER = 4
"""Several batches for each worker even out their different run times."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Donor:
    """A case whose packed result is offered to another."""

    name: str
    base: int
    document: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Task:
    """One case, with all that is known of it."""

    id: str
    name: str = ""
    base: int = 0
    changes: tuple[Override, ...] = ()
    method: str = AUTO
    seed: int = 0
    attempt: int = 1
    equal: Donor | None = None
    """A case that is the same up to names."""
    neighbour: Donor | None = None
    follows: bool = False
    """Whether the task before it in its batch is its neighbour."""
    previous: bytes | None = None
    """A packed result whose plan is kept unless a better one is found."""
    stored: bytes | None = None
    """Its result from another version of the planner, kept if it still holds."""
    rescued: Finished | None = None
    """The best answer of a worker that was lost, which only has to be judged."""
    only_compares: bool = False
    """Whether to run the baselines of `stored`; the row then has only a `performance`."""
    deployed: bytes | None = None
    """The intact system's result, to be evaluated on this case; the row then has only `running`."""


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
        """The budget of the methods, which would spread their work over a default time limit."""
        if not self.budget.is_safeguard:
            return self.budget
        return replace(self.budget, time_limit=None, cutoff=self.budget.time_limit)

    @property
    def effort(self) -> float:
        """The seconds of search that a case is offered; a default limit offers those of `solve`."""
        limit = self.budget.time_limit or 0.0
        return min(limit, CUTOFF) if self.budget.is_safeguard else limit

    def blank(self, outcome: Outcome, message: str | None = None, **more: Any) -> Row:
        """Return the row of the first task, without a result."""
        task = self.tasks[0]
        return Row(
            id=task.id,
            problem=self.problem,
            method=task.method,
            seed=task.seed,
            time_limit=self.effort,
            attempts=task.attempt,
            outcome=outcome,
            message=message,
            **more,
        )

    def after(self, row: Row) -> "Batch":
        """Return what is left when the first task has ended with `row`."""
        done, *rest = self.tasks
        if rest and rest[0].follows and row.document is not None:
            donor = Donor(name=done.name, base=done.base, document=row.document)
            rest[0] = replace(rest[0], neighbour=donor)
        return replace(self, tasks=tuple(rest))


def batch_size(tasks: int, workers: int) -> int:
    """Return how many of some independent tasks go into one batch."""
    return max(1, min(LONGEST, tasks // (BATCHES_PER_WORKER * workers)))


def work(batch: Batch, run: Run) -> Iterator[Row]:
    """Yield the rows of a batch; the first in any case, further ones until `run` is to stop."""
    offers: dict[bytes, Offer] = {}
    failovers: dict[bytes, Failover | None] = {}
    while batch.tasks:
        task = batch.tasks[0]
        begun = time.perf_counter()
        try:
            if task.only_compares:
                row = _compared(batch, task, run)
            elif task.deployed is not None:
                row = _without_replanning(batch, task, failovers)
            else:
                result, origin = _verified_answer(batch, task, offers, run)
                row = filled(batch.blank("answered", origin=origin), result)
                if row.document is not None and not task.equal:
                    offers = {row.document: Offer(task.name, result)}
        except (CapabilityError, InputError) as error:
            row = batch.blank("refused", str(error))
        except PlannerError as error:
            row = batch.blank("crashed" if isinstance(error, BackendError) else "error", str(error))
        earlier = 0.0 if task.rescued is None else task.rescued.seconds
        yield replace(row, seconds=earlier + time.perf_counter() - begun)
        if run.stopping() or row.has_crashed or row.stopped_by == "memory":
            return
        batch = batch.after(row)


def _compared(batch: Batch, task: Task, run: Run) -> Row:
    assert task.stored is not None
    result = unpack(task.stored, batch.bases[task.base].read)
    run.report(BEGUN)  # Baselines never poll the run, so a stop has to end their worker.
    return batch.blank("answered", performance=performance_of(result))


def _without_replanning(batch: Batch, task: Task, failovers: dict[bytes, Failover | None]) -> Row:
    assert task.deployed is not None
    base = batch.bases[task.base]
    if task.deployed not in failovers:
        failovers[task.deployed] = failover_of(unpack(task.deployed, base.read))
    asked = Request(budget=batch.search_budget, seed=task.seed, options=batch.options)
    failed, _, _ = with_scheme(base.changed(task.changes), task.method, asked)
    return batch.blank("answered", running=evaluate_failover(failovers[task.deployed], failed))


def _verified_answer(
    batch: Batch, task: Task, offers: dict[bytes, Offer], run: Run
) -> tuple[Result, Origin]:
    """Return `_answer`; a rescued plan loses its bound if the two together fail verification."""
    try:
        return _answer(batch, task, offers, run)
    except AuditError:
        if task.rescued is None or task.rescued.answer.plan is None:
            raise
    # The lost worker may have prepared the instance further, and proved its bound for that one.
    note = "The bound of the stopped search failed verification, and was dropped."
    answer = replace(task.rescued.answer, certificate=None, solver_bound=None, solver=None)
    answer = replace(answer, notes=(*answer.notes, note))
    task = replace(task, rescued=replace(task.rescued, answer=answer))
    return _answer(batch, task, offers, run)


def _answer(
    batch: Batch, task: Task, offers: dict[bytes, Offer], run: Run
) -> tuple[Result, Origin]:
    """Return the result of a task, and where it comes from."""
    base, begun = batch.bases[task.base], time.perf_counter()
    if (stored := _opened(task.stored, base)) is not None and verify(stored):
        return stored, "rechecked"
    budget = batch.search_budget
    asked = Request(budget=budget, seed=task.seed, options=batch.options, progress=run.listener)
    changed, name, asked = with_scheme(base.changed(task.changes), task.method, asked)
    first, *others = _variants(changed, task)
    instance = prepared(first, batch.budget.time_limit)
    load = time.perf_counter() - begun

    def offered(donor: Donor | None) -> Result | None:
        # A proof for one variant says nothing about the others.
        if donor is None or task.rescued is not None or others or len(changed._attempts()) > 1:
            return None
        if donor.document not in offers:
            if (result := _opened(donor.document, batch.bases[donor.base])) is None:
                return None
            offers[donor.document] = Offer(donor.name, result)
        return offers[donor.document].judged(instance, renamed=donor is task.equal)

    if (found := offered(task.equal)) is not None:
        return found, "offered"
    method, note = choose_method(get(batch.problem), instance, name)
    # A quick method answers sooner than an offer is refused.
    is_slow = method.isolated or not method.is_quick(instance)
    if is_slow and (found := offered(task.neighbour)) is not None:
        return found, "offered"

    def runner(method: Method, instance: Instance, asked: Request, **more: Any) -> Finished:
        if task.rescued is not None:
            return task.rescued
        # The first case of a worker is to have as much time as the others.
        with contextlib.suppress(ImportError):
            resolve(method.entry)
        run.report(BEGUN)
        try:
            return run_method(method, instance, asked, within=run, **more)
        finally:
            run.report(ENDED)

    options = {key: value for key, value in asked.options.items() if key in method.options}
    earlier = _opened(task.previous, base)
    previous = None if earlier is None else earlier.plan
    picked = None if others else (method, note)
    return solve_loaded(
        changed if others else instance,
        name,
        replace(asked, options=options),
        previous=previous,
        load=load,
        picked=picked,
        runner=runner,
        may_continue=task.rescued is None,
    ), "solved"


def _variants(instance: Instance, task: Task) -> list[Instance]:
    """Return the variants to solve, or the one that a rescued answer belongs to."""
    named = variants(instance, task.method)
    if task.rescued is None or task.rescued.answer.plan is None:
        return list(named.values())
    plan = task.rescued.answer.plan
    return [named.get(plan.kind, next(instance._preparations_for(plan)))]


def _opened(document: bytes | None, base: Base) -> Result | None:
    try:
        return None if document is None else unpack(document, base.read)
    except InputError:
        return None
