"""The round of a study in which each failure is evaluated under the intact system's plan.

A case with a failure has been solved like any other, which gives the best plan after replanning.
This round adds to its row what the plan of the intact case (the same case without the failure)
achieves in the meantime. That value records the `Row.stamp` of the intact case, so it is computed
again if that case gets a new plan. Cases are referred to by their identity in the store.
"""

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
    """Adds `Row.running` to the stored failures that lack it for the present intact plan.

    `identities` has the identity of each case, and `intact_of` maps the number of each case with a
    failure to that of its intact case.
    """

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
        self.failures_by_intact_case: dict[str, dict[str, Case]] = {}
        self.pending: dict[str, str] = {}
        """The failures that await a reply, each with the `Row.stamp` of its intact case."""
        if get(batch.problem).solver.failover:
            for failed, intact in intact_of.items():
                its_failures = self.failures_by_intact_case.setdefault(identities[intact], {})
                its_failures[identities[failed]] = cases[failed]

    def batches(self, workers: int) -> Iterator[Batch]:
        """Return the work that is left once the cases are solved."""
        tasks = [
            task for identity in self.failures_by_intact_case for task in self._tasks(identity)
        ]
        size = batch_size(len(tasks), workers)
        starts = range(0, len(tasks), size)
        return (replace(self._batch, tasks=tuple(tasks[at : at + size])) for at in starts)

    def _tasks(self, intact_identity: str) -> list[Task]:
        """Return the tasks for the failures of one intact case, and mark them as pending."""
        # Only a row with a feasible plan has a `performance`.
        intact = self._store.row(intact_identity, with_document=True)
        if intact is None or intact.performance is None or intact.document is None:
            return []

        tasks = []
        for identity, case in self.failures_by_intact_case[intact_identity].items():
            row = self._store.row(identity)
            if row is None or row.performance is None:
                continue
            if identity in self.pending or row.running_under(intact) is not None:
                continue  # It is being evaluated, or has been.
            task = Task(
                id=identity,
                base=case.variant.base,
                changes=case.variant.changes,
                method=case.method,
                deployed=intact.document,
            )
            tasks.append(task)
        if not tasks:
            return []

        # The problem may not model how this particular plan reacts to failures.
        base = self._batch.bases[tasks[0].base]
        if failover_of(unpack(intact.document, base.read)) is None:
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
