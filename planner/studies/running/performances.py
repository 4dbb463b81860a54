"""Computes and stores the performances that the rows of a study lack, when a table needs them.

The performance of a case has two parts. Its figures, such as the throughput, follow from the plan
and are cheap. Its comparison with current practice needs the baselines to run, which can be slow.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from planner.models.base.performance import Performance
from planner.studies.definition.cases import Case
from planner.studies.running.baselines import Baselines
from planner.studies.running.schedule import Tally
from planner.studies.storage.rows import Row

ProgressDisplay = Callable[[], AbstractContextManager[Callable[[Tally], None] | None]]
"""Opens a display of progress, and yields its listener if it has one."""


@dataclass(frozen=True, slots=True)
class StoredPerformances:
    """The performances of feasible cases, by their numbers."""

    cases: Sequence[Case]
    rows: Sequence[Row | None]
    baselines: Baselines
    tally: Tally | None
    display: ProgressDisplay

    @property
    def was_stopped(self) -> bool:
        """Whether the run was stopped, so that nobody wants to wait for baselines."""
        return bool(self.tally and self.tally.stopped_by)

    def compared(self, cases: Sequence[int]) -> dict[int, Performance | None]:
        """Run the baselines of those cases whose plan is stored; `None` where they fail."""
        rows = {case: row for case in cases if (row := self.rows[case])}
        pending = [(self.cases[case], row) for case, row in rows.items()]
        with self._counted_in_run() as report:
            by_id = self.baselines.compare(pending, report)
        return {case: by_id[row.id] for case, row in rows.items() if row.id in by_id}

    @contextmanager
    def _counted_in_run(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that shows the cases left, and adds the time so far to the run's."""
        tally = self.tally or Tally(total=len(self.cases))
        start = time.monotonic() - tally.seconds

        with self.display() as listener:

            def report(cases_left: int) -> None:
                tally.baselines_left = cases_left
                tally.seconds = time.monotonic() - start
                if listener is not None:
                    listener(tally)

            yield report
        tally.baselines_left = 0
