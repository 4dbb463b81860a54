"""The round of a study that keeps its results monotone in the limits of `constraints`.

A heuristic may find a better plan under a tighter limit than under a looser one. That plan meets
the looser limit too, so the looser case is solved again with it as a start. Cases are referred to
by their identity in the store.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache

from planner.api.request import AUTO
from planner.catalog import get
from planner.models.base.rounding import CONTINUOUS
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.fields import LIMITS
from planner.studies.definition.cases import Case
from planner.studies.running.batch import Batch, Task
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

Limits = dict[str, tuple[float, float]]
"""The lower and the upper limit of each rule that is on, by name."""


class RuleLimitRound:
    """Replaces each stored plan that is worse than that of a case with tighter limits."""

    def __init__(self, store: Store, batch: Batch, cases: Mapping[str, Case]) -> None:
        self._store = store
        self._batch = batch
        self._cases = cases
        self._limits = cache(self._compiled_limits)

        groups = defaultdict(list)
        for identity, case in cases.items():
            if case.method == AUTO:
                groups[_key_without_limits(case)].append(identity)
        self.groups = [group for group in groups.values() if len(group) > 1]
        """The cases that differ only in such limits."""

    def batches(self) -> Iterator[Batch]:
        """Yield the work that is left once the cases are solved; most studies have none."""
        for group in self.groups:
            rows = [row for row in map(self._store.row, group) if row and row.outcome == "answered"]
            best_first = sorted(rows, key=_cost)
            for row in rows:
                if task := self._task(row, best_first):
                    yield replace(self._batch, tasks=(task,))

    def _task(self, row: Row, best_first: list[Row]) -> Task | None:
        """Return the task that starts a case from the best plan under tighter limits, if any."""
        if row.status in ("optimal", "infeasible"):
            return None

        for other in best_first:
            if not _is_better(other, row):
                return None
            if _is_tighter(self._limits(other.id), self._limits(row.id)):
                start = self._store.document(other.id)
                task = Task.for_case(row.id, self._cases[row.id])
                return replace(task, previous=start) if start else None
        return None

    def keep(self, reply: Row) -> None:
        """Store a worker's reply if it improves on the stored row."""
        old = self._store.row(reply.id)
        if old is not None and _is_better(reply, old):
            self._store.defer(replace(reply, seconds=old.seconds + reply.seconds))

    def _compiled_limits(self, identity: str) -> Limits:
        variant = self._cases[identity].variant
        instance = self._batch.bases[variant.base].changed(variant.changes)
        rules = rules_of(instance, get(instance.problem).model.quantities)
        return {rule.name: (rule.lower, rule.upper) for rule in rules}


def _key_without_limits(case: Case) -> tuple[object, ...]:
    """Return what a case shares with those that differ only in the limits of `constraints`."""
    other_levels = []
    for axis, level in case.variant.levels.items():
        paths = [path for path, _ in level.changes]
        if not paths or not all(path[0] == "constraints" and path[-1] in LIMITS for path in paths):
            other_levels.append((axis, level.label))
    return case.variant.base, case.seed, *other_levels


def _cost(row: Row) -> float:
    """Return the objective with the sign that makes less better; infinite without a valid plan."""
    if row.performance is None or row.objective is None:
        return math.inf
    return row.objective if row.sense == "min" else -row.objective


def _is_better(row: Row, other: Row) -> bool:
    cost = _cost(row)
    return math.isfinite(cost) and cost + CONTINUOUS * abs(cost) < _cost(other)


def _is_tighter(tight: Limits, loose: Limits) -> bool:
    """Return whether every plan within the limits `tight` is within `loose` too."""
    for name, (lower, upper) in loose.items():
        tight_lower, tight_upper = tight.get(name, (-math.inf, math.inf))
        if tight_lower < lower or tight_upper > upper:
            return False
    return True
