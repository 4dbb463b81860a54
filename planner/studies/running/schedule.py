"""One run of a study: finds the cases that the store lacks, has them solved, and stores their rows.

A *case* is one solve. It is referred to by its *identity*, the key of its row in the store. Cases
with the same identity are solved once. The work is done in rounds, one after the other:

1. All cases but the *followers*, which differ only in names from an earlier case, their *leader*.
2. The followers, each of which is offered its leader's result for verification.
3. A second attempt at each case that crashed.
4. Each case whose plan is worse than that of one with tighter limits in `constraints`.
5. For each case that models a hardware failure, an evaluation of the intact system's plan on it.
6. The baselines of the first cases, if the caller asks for them.
"""

import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, Protocol

from planner.api.interrupts import held
from planner.catalog import get
from planner.results.version import build, is_earlier
from planner.studies.definition.cases import Case
from planner.studies.definition.fields import Fields
from planner.studies.running.backlog import Backlog, remaining_work
from planner.studies.running.baselines import Comparison
from planner.studies.running.batch import Batch
from planner.studies.running.failures import FailureRound
from planner.studies.running.offers import takes_offers
from planner.studies.running.rule_limits import RuleLimitRound
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store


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
    baselines_left: int = 0
    """Cases whose baselines a table is waiting for."""

    @property
    def done(self) -> int:
        """Cases that are finished."""
        return self.solved + self.offered + self.reused + self.failed


class Schedule:
    """One run of a study on an open store.

    Parameters
    ----------
    batch
        A batch without tasks, which holds what all tasks share.
    identities
        For each case its identity, and a key that cases share which are equal up to names.
    spent
        Seconds of the study's total time that earlier runs have used.
    intact_of
        Maps the number of each case with a failure to that of the same case without any.

    """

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
        self._store = store
        self._batch = batch
        self._fields = fields
        self._start = time.monotonic() - spent

        case_identities = [identity for identity, _ in identities]
        self._canonical_keys = dict(identities)
        self._case_counts = Counter(case_identities)
        self._cases: dict[str, Case] = {}
        """The first case of each identity."""
        for case, identity in zip(cases, case_identities, strict=True):
            self._cases.setdefault(identity, case)

        self._backlog = Backlog(store, batch, self._cases)
        self._rule_round = RuleLimitRound(store, batch, self._cases)
        self._failure_round = FailureRound(
            store, batch, cases, identities=case_identities, intact_of=intact_of
        )
        self._needed_later: set[str] = set()
        """The cases whose whole result a later round reads."""

    def find_pending(self, *, fresh: bool, retry_failed: bool) -> None:
        """Put the cases that need work into the backlog, and count the others as finished."""
        needs = self._backlog.needs
        for identity in self._cases:
            row = None if fresh else self._store.row(identity)
            if row is None:
                needs[identity] = "solve"
                continue

            # A case that another version of the planner failed to answer is tried again.
            is_other_version = row.version != build()
            need = remaining_work(
                row, self._batch.search_seconds, retry_failed=retry_failed or is_other_version
            )
            if need:
                needs[identity] = need
            elif is_other_version:
                needs[identity] = "recheck"
            else:
                self._count(row, is_new=False)

    def work(
        self,
        executor: Executor,
        *,
        offers: bool,
        cases_with_baselines: int,
        progress: Callable[[Tally], None] | None,
        stop: threading.Event,
    ) -> None:
        """Run all rounds and store their rows, until `stop`, Ctrl-C or the total time limit.

        With `offers`, cases may reuse each other's results.
        """
        if offers:
            problem = get(self._batch.problem)
            methods = {name for name in self._fields.methods if takes_offers(problem, name)}
            self._backlog.allow_reuse(methods, self._canonical_keys)

        leaders = self._backlog.leader_of.values()
        intact_cases = self._failure_round.failures_by_intact_case.keys()
        self._needed_later = {*leaders, *intact_cases, *itertools.chain(*self._rule_round.groups)}

        with held(stop.set) as presses:  # Ctrl-C sets `stop` instead of raising an exception.
            try:
                for batches, store_row in self._rounds(executor.workers, cases_with_baselines):
                    for row in executor.rows(batches, stop):
                        if row is not None:
                            store_row(row)
                        self._store.commit_if_due()
                        self._check_total_time(stop)
                        if progress is not None:
                            progress(self.tally)
                    self._store.try_commit()  # Preparing the next round may take long.
            except BaseException:
                stop.set()
                raise

        # Unless the user pressed Ctrl-C, a run counts as stopped only if work is left.
        self.tally.seconds = time.monotonic() - self._start
        if presses:
            self.tally.stopped_by = "interrupt"
        elif self._backlog.needs or self._failure_round.pending:
            self.tally.stopped_by = self.tally.stopped_by or "interrupt"
        else:
            self.tally.stopped_by = None

    def _check_total_time(self, stop: threading.Event) -> None:
        """Update the elapsed time, and stop the run if it exceeds the study's limit."""
        self.tally.seconds = time.monotonic() - self._start
        limit = self._fields.limits.total_time
        if limit is not None and self.tally.seconds > limit and not stop.is_set():
            self.tally.stopped_by = "time"
            stop.set()

    def _rounds(
        self, workers: int, cases_with_baselines: int
    ) -> Iterator[tuple[Iterator[Batch], Callable[[Row], None]]]:
        """Yield each round's batches, and the function that stores its rows."""
        yield self._backlog.first_batches(workers), self._store_reply
        yield self._backlog.follower_batches(workers), self._store_reply

        # Each retry runs alone and in a fresh worker, since another case may have corrupted the
        # process or filled the memory.
        for batch in self._backlog.retry_batches():
            yield iter([batch]), self._store_reply

        yield self._rule_round.batches(), self._rule_round.keep
        yield self._failure_round.batches(workers), self._failure_round.keep
        comparison = Comparison(self._store, self._batch, self._uncompared(cases_with_baselines))
        yield comparison.batches(workers), comparison.keep

    def _uncompared(self, count: int) -> Iterator[tuple[Case, Row]]:
        """Yield those of the first `count` cases that have a feasible plan, but no baselines."""
        for identity, case in itertools.islice(self._cases.items(), count):
            row = self._store.row(identity)
            # Only a feasible plan has a `performance`, which is final once its baselines have run.
            if row and row.performance and not row.performance.is_final:
                yield case, row

    def _store_reply(self, reply: Row) -> None:
        """Store a worker's row for a case, and update the backlog and the tally."""
        row = self._merged_with_stored(reply)
        if row is None:
            return

        # A study may ask to store only metrics, without the whole result (`document`). That is
        # still kept for a later round, and for a stopped case, which continues from its plan.
        is_needed = row.id in self._needed_later or row.stopped_by
        keeps_result = self._fields.keep == "results" or is_needed
        self._store.defer(row if keeps_result else replace(row, document=None))

        need = remaining_work(row, self._batch.search_seconds, retry_failed=False)
        if need:
            self._backlog.needs[row.id] = need
        else:
            del self._backlog.needs[row.id]
            self._count(row, is_new=row.origin != "rechecked")

    def _merged_with_stored(self, new: Row) -> Row | None:
        """Return the row to store, given the case's stored row; `None` leaves that unchanged."""
        old = self._store.row(new.id, with_document=True)
        if old is None:
            return new

        # An interrupted row may be worse than the stored one, unless its search started from the
        # stored plan and has "answered": it has a plan, or shows that there is none.
        started_from_old = self._backlog.needs[new.id] in ("continue", "retry")
        if new.stopped_by == "interrupt":
            if not started_from_old or new.outcome != "answered":
                return None

        # A result that was only verified again keeps the times of its original search.
        if new.origin == "rechecked":
            return replace(new, seconds=old.seconds, time_limit=old.time_limit)

        # What an earlier release recorded stays in the store, under a key that no case has.
        if is_earlier(old.version) and old.outcome == "answered":
            self._store.defer(replace(old, id=f"{old.id}@{old.version}"))

        # After a setback the old answer stays. It takes the new time limit and number of attempts,
        # so that the next run does not repeat the attempt.
        if started_from_old and _is_setback(new, old):
            reason = new.stopped_by or "crash"
            return replace(old, stopped_by=reason, time_limit=new.time_limit, attempts=new.attempts)
        return new

    def _count(self, row: Row, *, is_new: bool) -> None:
        """Count all cases of a finished row. If this run found it, all but the first are reused."""
        case_count = self._case_counts[row.id]
        if row.has_failed:
            self.tally.failed += case_count
        elif not is_new:
            self.tally.reused += case_count
        else:
            self.tally.reused += case_count - 1
            if row.origin == "offered":
                self.tally.offered += 1
            elif row.origin == "solved":
                self.tally.solved += 1


def _is_setback(new: Row, old: Row) -> bool:
    """Return whether a further attempt ended early, with less than the stored answer."""
    has_ended_early = new.stopped_by or new.has_crashed
    has_comparable_answer = old.outcome == "answered" and old.version == new.version
    if not has_ended_early or not has_comparable_answer:
        return False
    if new.outcome != "answered":
        return True

    has_weaker_bound = old.gap is not None and (new.gap is None or new.gap > old.gap)
    return new.objective == old.objective and has_weaker_bound
