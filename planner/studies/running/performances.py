"""Computes and stores the performances that the rows of a study lack, when a table needs them.

The performance of a case has two parts. Its figures, such as the throughput, follow from the plan
and are cheap. Its comparison with current practice needs the baselines to run, which can be slow.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.performance import Performance
from planner.results.performance import figures_of
from planner.results.result import Result
from planner.studies.definition.cases import Case
from planner.studies.running.baselines import Baselines
from planner.studies.running.schedule import Tally
from planner.studies.storage.rows import Row


@dataclass(frozen=True, slots=True)
class StoredPerformances:
    """The performances of feasible cases, by their numbers."""

    cases: Sequence[Case]
    rows: Sequence[Row | None]
    result_of: Callable[[int], Result]
    baselines: Baselines
    tally: Tally | None

    @property
    def was_stopped(self) -> bool:
        """Whether the run was stopped, so that nobody wants to wait for baselines."""
        return bool(self.tally and self.tally.stopped_by)

    def figures(self, case: int) -> Performance | None:
        """Return the figures of a case that an earlier version stored without them."""
        row = self.rows[case]
        with suppress(CapabilityError, InputError):  # A study may store only the metrics.
            performance = figures_of(self.result_of(case))
            if row is not None and performance is not None:
                self.baselines.store.keep_performance(row, performance)
            return performance
        return None

    def compared(self, cases: Sequence[int]) -> dict[int, Performance | None]:
        """Run the baselines of those cases whose plan is stored; `None` where they fail."""
        pending = [(self.cases[case], row) for case in cases if (row := self.rows[case])]
        by_id = self.baselines.compare(pending)
        return {case.number: by_id[row.id] for case, row in pending if row.id in by_id}
