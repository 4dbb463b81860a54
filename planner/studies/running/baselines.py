"""Runs the baselines of stored cases in workers, and adds the comparisons to the store.

A baseline is a plan of current practice, with which a case's plan is compared. A case is stored
before its baselines run, so a baseline that crashes or hangs loses no plan.
"""

import logging
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from planner.models.base.performance import Performance
from planner.solvers.contract import Run
from planner.studies.definition.cases import Case
from planner.studies.running.batch import Batch, Task, batch_size
from planner.studies.running.local import Local
from planner.studies.running.work import work
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

MIN_TIME_LIMIT = 600.0
"""Seconds for the baselines of a case, however short the limit of its search is."""

log = logging.getLogger(__name__)


class Comparison:
    """The baseline tasks of some cases on an open store, and their results by row id."""

    def __init__(self, store: Store, batch: Batch, cases: Iterable[tuple[Case, Row]]) -> None:
        self.performances: dict[str, Performance | None] = {}
        """`None` where the baselines failed. A case without a stored plan has no entry."""
        self._store = store
        time_limit = max(MIN_TIME_LIMIT, batch.budget.time_limit or 0.0)
        self._batch = replace(batch, budget=replace(batch.budget, time_limit=time_limit))
        self._cases = {row.id: (case, row) for case, row in cases}

    @property
    def cases_left(self) -> int:
        """The number of cases that have had no reply."""
        return len(self._cases) - len(self.performances)

    def batches(self, workers: int) -> Iterator[Batch]:
        """Yield the work for so many workers; results are read from the store as they are sent."""
        cases = list(self._cases.values())
        size = batch_size(len(cases), workers)
        for start in range(0, len(cases), size):
            tasks = []
            for case, row in cases[start : start + size]:
                document = self._store.document(row.id)
                if document:
                    base = case.variant.base
                    tasks.append(Task(id=row.id, base=base, stored=document, only_compares=True))
            if tasks:
                yield replace(self._batch, tasks=tuple(tasks))

    def keep(self, reply: Row) -> None:
        """Store a worker's reply to one task."""
        case, row = self._cases[reply.id]
        self.performances[row.id] = reply.performance
        if reply.performance is not None:
            self._store.keep_performance(row, reply.performance)
        elif reply.has_failed:
            cause = "they reached the time limit" if reply.outcome == "late" else reply.message
            log.warning("the baselines of case %d failed: %s", case.number, cause)


@dataclass(frozen=True, slots=True)
class Baselines:
    """Compares cases on demand, on this machine."""

    store: Store
    batch: Batch
    workers: int | None
    """`None` uses every core. 0 uses this process, for a caller that is a worker itself."""

    def compare(
        self, cases: Iterable[tuple[Case, Row]], report: Callable[[int], None]
    ) -> dict[str, Performance | None]:
        """Run and store the baselines of some cases; return `Comparison.performances`.

        `report` gets the number of cases left, after each one and a few times a second.
        """
        comparison = Comparison(self.store, self.batch, cases)
        stop = threading.Event()
        try:
            with self.store.reading():
                for reply in self._replies(comparison, stop):
                    if reply is not None:
                        comparison.keep(reply)
                    report(comparison.cases_left)
        finally:
            stop.set()  # After Ctrl-C, this ends the workers that are still busy.
        return comparison.performances

    def _replies(self, comparison: Comparison, stop: threading.Event) -> Iterator[Row | None]:
        # Windows has no workers, but can show a stored study.
        if self.workers == 0 or os.name != "posix":
            for batch in comparison.batches(1):
                yield from work(batch, Run())
        else:
            local = Local(self.workers, self.batch.budget.workers or 1, pause=None)
            yield from local.rows(comparison.batches(local.workers), stop)
