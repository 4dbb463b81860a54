"""The round of a study in which each failure is evaluated under the intact system's plan."""

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from planner.catalog import get
from planner.studies.definition.cases import Case
from planner.studies.running.batch import Batch, Task, batch_size
from planner.studies.running.deployed import failover_of
from planner.studies.storage.rows import Row, unpack
from planner.studies.storage.store import Store

log = logging.getLogger(__name__)


class FailureRound:
    """Adds `Row.running` to the stored failures that lack it for the present intact plan."""

    def __init__(
        self,
        store: Store,
        batch: Batch,
        cases: Sequence[Case],
        identities: Sequence[str],
        intact_of: Mapping[int, int],
    ) -> None:
        self._store = store
        self._batch = batch
        self.failures: dict[str, dict[str, Case]] = {}
        """For each intact case, its failures; all by identity."""
        self.pending: dict[str, str] = {}
        """The failures that await a reply, each with the `Row.stamp` of its intact case."""
        if get(batch.problem).solver.failover:
            for failed, intact in intact_of.items():
                self.failures.setdefault(identities[intact], {})[identities[failed]] = cases[failed]

    def batches(self, workers: int) -> Iterator[Batch]:
        """Return the work that is left once the cases are solved."""
        tasks = [task for identity in self.failures for task in self._tasks(identity)]
        size = batch_size(len(tasks), workers)
        starts = range(0, len(tasks), size)
        return (replace(self._batch, tasks=tuple(tasks[at : at + size])) for at in starts)

    def _tasks(self, identity: str) -> list[Task]:
        intact = self._store.row(identity, with_document=True)
        if intact is None or intact.performance is None or intact.document is None:
            return []
        tasks = []
        for failed, case in self.failures[identity].items():
            row = self._store.row(failed)
            if row is None or row.performance is None or failed in self.pending:
                continue
            if row.running_under(intact) is None:
                variant = case.variant
                task = Task(
                    id=failed, base=variant.base, changes=variant.changes, method=case.method
                )
                tasks.append(replace(task, deployed=intact.document))
        if not tasks:
            return []
        if failover_of(unpack(intact.document, self._batch.bases[tasks[0].base].read)) is None:
            return []
        self.pending |= {task.id: intact.stamp for task in tasks}
        return tasks

    def keep(self, reply: Row) -> None:
        """Store a worker's reply. After an error or a stop, the next run tries again."""
        if reply.stopped_by == "interrupt":
            return
        stamp = self.pending.pop(reply.id)
        if reply.running is None:
            log.warning("a failure was not evaluated under the running plan: %s", reply.message)
        elif row := self._store.row(reply.id, with_document=True):
            self._store.defer(replace(row, running=replace(reply.running, intact=stamp)))
