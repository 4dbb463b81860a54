"""Which cases are left to do, in which batches, and with which offers.

Batches and neighbours follow from the order of the cases alone, never from time or from what was
stored before: one core, a cluster, and a run that was killed give the same table.
"""

import functools
import itertools
import statistics
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, Protocol

from planner.api.interrupts import held
from planner.catalog import get
from planner.models.base.errors import CapabilityError
from planner.results.version import build
from planner.studies.definition.cases import Case
from planner.studies.definition.fields import Fields
from planner.studies.running.baselines import Comparison
from planner.studies.running.batch import Batch, Donor, Task, batch_size
from planner.studies.running.failures import FailureRound
from planner.studies.running.local import attend
from planner.studies.running.offers import takes_offers
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

CHAIN_WORKERS = 8
"""Chains of offers are divided for this many workers, so that no plan depends on the machine."""

Need = Literal["solve", "continue", "recheck", "retry"]


class Executor(Protocol):
    """Where batches run."""

    workers: int

    def rows(self, batches: Iterator[Batch], stop: threading.Event) -> Iterator[Row | None]:
        """Yield rows as they arrive, and `None` now and then."""
        ...


@dataclass(slots=True)
class Tally:
    """How far a run is. A finished case is counted once: solved, offered, reused or failed."""

    total: int
    solved: int = 0
    offered: int = 0
    """Answered by the verified plan and proof of another case."""
    reused: int = 0
    """Found in the store, or the same as an earlier case."""
    failed: int = 0
    seconds: float = 0.0
    stopped_by: Literal["time", "interrupt"] | None = None

    @property
    def done(self) -> int:
        """Cases that are finished."""
        return self.solved + self.offered + self.reused + self.failed


class Schedule:
    """One run of a study on an open store."""

    def __init__(
        self,
        store: Store,
        batch: Batch,
        cases: Sequence[Case],
        identities: Sequence[tuple[str, str | None]],
        fields: Fields,
        spent: float,
        intact_of: Mapping[int, int],
    ) -> None:
        self.tally = Tally(len(cases))
        self._store, self._batch, self._fields = store, batch, fields
        self._begun = time.monotonic() - spent
        self._keys = dict(identities)
        self._times = Counter(identity for identity, _ in identities)
        self._cases: dict[str, Case] = {}
        for case, (identity, _) in zip(cases, identities, strict=True):
            self._cases.setdefault(identity, case)
        self._needs: dict[str, Need] = {}
        self._leader: dict[str, str] = {}
        """The first case of those that are equal up to names, for each of the others."""
        self._leaders: set[str] = set()
        in_order = [identity for identity, _ in identities]
        self._failures = FailureRound(store, batch, cases, in_order, intact_of)

    def take_stock(self, *, fresh: bool, retry_failed: bool) -> None:
        """Find out what the store lacks."""
        for identity in self._cases:
            row = None if fresh else self._store.row(identity)
            if row is None:
                self._needs[identity] = "solve"
                continue
            is_other = row.version != build()
            need = _need(row, self._batch.effort, retry_failed=retry_failed or is_other)
            if need or is_other:
                self._needs[identity] = need or "recheck"
            else:
                self._count(row, is_new=False)

    def work(
        self,
        execute: Executor,
        *,
        offers: bool,
        compared: int,
        progress: Callable[[Tally], None] | None,
        stop: threading.Event,
    ) -> None:
        """Run and store what is lacking, until `stop`, Ctrl-C or the total time.

        The first `compared` cases also get their baselines.
        """
        problem = get(self._batch.problem)
        takers = {name for name in self._fields.methods if offers and takes_offers(problem, name)}
        first: dict[object, str] = {}
        for identity, case in self._cases.items():
            if (key := self._keys[identity]) is not None and case.method in takers:
                leader = first.setdefault((key, case.method, case.seed), identity)
                if leader != identity:
                    self._leader[identity] = leader
        self._leaders = {*self._leader.values(), *self._failures.failures}
        most = self._fields.limits.total_time
        with held(stop.set):
            try:
                for batches, keep in self._rounds(takers, execute.workers, compared):
                    for row in execute.rows(batches, stop):
                        if row is not None:
                            keep(row)
                        self._store.commit_if_due()
                        self.tally.seconds = time.monotonic() - self._begun
                        if most is not None and self.tally.seconds > most and not stop.is_set():
                            self.tally.stopped_by = "time"
                            stop.set()
                        if progress is not None:
                            progress(self.tally)
                    self._store.try_commit()  # Preparing the next round may take long.
            except BaseException:
                stop.set()
                raise
        self.tally.seconds = time.monotonic() - self._begun
        is_unfinished = self._needs or self._failures.pending
        self.tally.stopped_by = (self.tally.stopped_by or "interrupt") if is_unfinished else None

    def _rounds(
        self, takers: set[str], workers: int, compared: int
    ) -> Iterator[tuple[Iterator[Batch], Callable[[Row], None]]]:
        """Yield rounds that follow each other: their batches, and what stores their rows."""
        own = [identity for identity in self._cases if identity not in self._leader]
        yield self._batches(own, takers, workers), self._keep
        followers = sorted(self._leader, key=self._leader.__getitem__)
        yield self._batches(followers, set(), workers), self._keep
        # Alone and in a fresh worker: another case may have spoilt the process, or filled memory.
        for identity in [each for each, need in self._needs.items() if need == "retry"]:
            yield iter([replace(self._batch, tasks=(self._task(identity),))]), self._keep
        yield self._failures.batches(workers), self._failures.keep
        comparison = Comparison(self._store, self._batch, self._uncompared(compared))
        yield comparison.batches(workers), comparison.keep

    def _uncompared(self, count: int) -> Iterator[tuple[Case, Row]]:
        """Yield those of the first cases that have a feasible plan, but no baselines yet."""
        for identity, case in itertools.islice(self._cases.items(), count):
            row = self._store.row(identity)
            if row and row.performance and not row.performance.is_final:
                yield case, row

    def _batches(self, listed: Sequence[str], takers: set[str], workers: int) -> Iterator[Batch]:
        lines: dict[tuple[str, int | None], list[str]] = {}
        for identity in listed:
            case = self._cases[identity]
            lines.setdefault((case.method, case.seed), []).append(identity)
        for (method, _), line in lines.items():
            is_chain = method in takers
            size = batch_size(len(line), CHAIN_WORKERS if is_chain else workers)
            for start in range(0, len(line), size):
                if tasks := self._tasks(line[start : start + size], is_chain=is_chain):
                    yield replace(self._batch, tasks=tasks)

    def _tasks(self, listed: Sequence[str], *, is_chain: bool) -> tuple[Task, ...]:
        tasks: list[Task] = []
        donor = functools.cache(self._donor)
        for at, identity in enumerate(listed):
            if self._needs.get(identity, "retry") == "retry":
                continue
            task = self._task(identity)
            if identity in self._leader:
                task = replace(task, equal=donor(self._leader[identity]))
            elif is_chain and at and tasks and tasks[-1].id == listed[at - 1]:
                task = replace(task, follows=True)
            elif is_chain and at:
                task = replace(task, neighbour=donor(listed[at - 1]))
            tasks.append(task)
        return tuple(tasks)

    def _task(self, identity: str) -> Task:
        task, need = _task(identity, self._cases[identity]), self._needs[identity]
        if need == "solve":
            return task
        if need == "recheck":
            return replace(task, stored=self._store.document(identity))
        attempt = 2 if need == "retry" else 1
        return replace(task, previous=self._store.document(identity), attempt=attempt)

    def _donor(self, identity: str) -> Donor | None:
        document, case = self._store.document(identity), self._cases[identity]
        return (
            Donor(name=_name(case), base=case.variant.base, document=document) if document else None
        )

    def _keep(self, row: Row) -> None:
        if old := self._store.row(row.id, with_document=True):
            goes_on = self._needs[row.id] in ("continue", "retry")
            # A stop takes nothing away that the store had.
            if row.stopped_by == "interrupt" and not (goes_on and row.outcome == "answered"):
                return
            if row.origin == "rechecked":
                row = replace(row, seconds=old.seconds, time_limit=old.time_limit)
            elif goes_on and _is_setback(row, old):
                reason = row.stopped_by or "crash"
                row = replace(
                    old, stopped_by=reason, time_limit=row.time_limit, attempts=row.attempts
                )
        is_wanted = self._fields.keep == "results" or row.id in self._leaders or row.stopped_by
        self._store.defer(row if is_wanted else replace(row, document=None))
        if need := _need(row, self._batch.effort, retry_failed=False):
            self._needs[row.id] = need
        else:
            del self._needs[row.id]
            self._count(row, is_new=row.origin != "rechecked")

    def _count(self, row: Row, *, is_new: bool) -> None:
        if row.has_failed:
            self.tally.failed += self._times[row.id]
            return
        self.tally.reused += self._times[row.id] - is_new
        self.tally.offered += is_new and row.origin == "offered"
        self.tally.solved += is_new and row.origin == "solved"


def trial(batch: Batch, cases: Sequence[Case]) -> float:
    """Return the mean seconds of the first, the middle and the last case in a warm worker.

    Raises `CapabilityError` if none of them has an answer.
    """
    chosen = dict.fromkeys(cases[at] for at in (0, len(cases) // 2, -1))
    batch = replace(batch, tasks=tuple(_task("", case) for case in chosen))
    rows = list(attend(batch, threading.Event()))
    if all(row.has_failed for row in rows):
        raise CapabilityError(f"none of the sampled cases has an answer: {rows[0].message}")
    seconds = statistics.fmean(row.seconds for row in rows)
    if seconds < 3:  # Most of it may have been the loading of solvers.
        seconds = statistics.fmean(row.seconds for row in attend(batch, threading.Event()))
    return seconds


def _need(row: Row, limit: float, *, retry_failed: bool) -> Need | None:
    """Return what is left to do for a case that has a row."""
    if row.has_crashed and row.attempts == 1:
        return "retry"
    if row.stopped_by == "interrupt" or (row.stopped_by == "time" and row.time_limit < limit):
        return "continue"
    if (row.has_failed or row.stopped_by in ("crash", "memory")) and retry_failed:
        return "continue"
    return None


def _is_setback(new: Row, old: Row) -> bool:
    """Return whether a further attempt was cut off short of the plan or bound that is stored."""
    is_cut = new.stopped_by or new.has_crashed
    if not is_cut or old.outcome != "answered" or old.version != new.version:
        return False
    is_looser = old.gap is not None and (new.gap is None or new.gap > old.gap)
    return new.outcome != "answered" or (new.objective == old.objective and is_looser)


def _task(identity: str, case: Case) -> Task:
    return Task(
        id=identity,
        name=_name(case),
        base=case.variant.base,
        changes=case.variant.changes,
        method=case.method,
        seed=case.seed or 0,
    )


def _name(case: Case) -> str:
    return ", ".join(f"{name} = {level.label}" for name, level in case.variant.levels.items())
