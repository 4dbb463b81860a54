"""A portfolio of CP-SAT and heuristics that minimises the makespan of a project.

A short run of CP-SAT solves most projects. If a gap remains, two threads work side by side:

- The *prover* asks CP-SAT for a shorter schedule until there is none.
- The *improver* runs heuristics in rounds of growing length: a genetic algorithm (tabu search for a
  job shop) and large neighbourhood search (LNS). *Shaving* gives it a bound that can be verified.

They share an `Incumbent` with the best schedule and bounds. CP-SAT releases the interpreter lock
while it searches, so threads suffice. With one worker, the heuristics run before the prover.

CP-SAT has two models. The *interval* model suits any project. The *time-indexed* model proves
faster, but it grows with the activities' time windows, so it needs a short makespan.

For example, the improver spends at most these seconds on 100 activities without a time limit:

    round   genetic   LNS   shaving   CP-SAT, if the round gained nothing
    0       2         0.6   20        2
    1       6         1.8   -         6
    2       18        5.4   -         18

With a time limit, a step also ends after its share of the remaining time.
"""

import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

from planner.solvers.rcpsp import time_indexed
from planner.solvers.rcpsp.generation import has_cycle
from planner.solvers.rcpsp.heuristics import Heuristics
from planner.solvers.rcpsp.incumbent import Incumbent
from planner.solvers.rcpsp.prover import CLIQUES, EDGE_FINDING, Prover, Step
from planner.solvers.rcpsp.tabu import is_shop
from planner.solvers.resources import cores

_SMALL_PROJECT = 64
"""Activities up to which the proof, and not the schedule, is the hard part."""
_MEDIUM_PROJECT = 150
"""Activities up to which stronger propagation is worth its time."""
_LARGE_PROJECT = 400
"""Activities above which justifying one schedule gains sooner than the genetic algorithm."""
_FIRST_CONFLICTS = 2000
"""CP-SAT solves most projects within this many conflicts, before a second core is used."""
_FIRST_ROUND_SECONDS = 2.0
_LAST_GROWING_ROUND = 8
_EFFORT_UNTIL_TIME_LIMIT = 8
"""An effort so high that the clock ends the tabu search."""


class Portfolio:
    """Decides which search runs when, and for how long."""

    def __init__(self, best: Incumbent) -> None:
        self._best = best
        self._view = best.view
        self._run = best.run
        self._workers = best.run.budget.workers or cores()
        self._is_shop = is_shop(best.view)
        self._has_ended = threading.Event()
        """Set when the prover or the improver ends, so that the other threads stop too."""
        self._prover = Prover(best, self._is_over, is_shop=self._is_shop)
        self._heuristics = Heuristics(best, self._is_over)

    def search(self) -> None:
        """Search until the gap is closed or the run must stop."""
        if self._best.start is None:  # No schedule is known yet.
            self._prover.find_first_schedule()
        if self._view.activities <= _MEDIUM_PROJECT:
            first_options = {**CLIQUES, "max_number_of_conflicts": _FIRST_CONFLICTS}
            self._prover.solve_interval_model(self._seconds(share=0.15), first_options)
        elif self._view.activities > _LARGE_PROJECT and not has_cycle(self._view):
            self._heuristics.justify()
        if self._is_over():
            return

        if self._workers == 1:
            self._search_on_one_core()
        else:
            self._search_in_threads()

    def _search_on_one_core(self) -> None:
        """Run heuristics, then the prover. Without a time limit, the result is repeatable."""
        has_time_limit = self._run.remaining() is not None
        if self._is_shop:
            effort = _EFFORT_UNTIL_TIME_LIMIT if has_time_limit else 0
            self._heuristics.tabu_search(effort, self._seconds(share=0.4))
        else:
            self._heuristics.evolve(effort=1, seconds=self._seconds(share=0.4))
            if has_time_limit:
                self._best.is_repeatable = False
                share = 0.2 if self._heuristics.supports_genetic else 0.6
                lns_seconds = self._seconds(share, at_most=60.0)
                self._heuristics.search_neighbourhoods(lns_seconds, rng_name="alone")
                self._shave()
        self._prover.prove()

    def _search_in_threads(self) -> None:
        """Run the improver here and the prover in a thread. Further cores go to a third search."""
        self._best.is_repeatable = False
        with ThreadPoolExecutor(2) as pool:
            prover = pool.submit(copy_context().run, self._run_prover)
            threads = [prover]
            if self._workers > 2:
                options = {**CLIQUES, "num_workers": self._workers - 2, "linearization_level": 1}
                threads.append(
                    pool.submit(
                        copy_context().run, self._prover.solve_interval_model, math.inf, options
                    )
                )
            prover.add_done_callback(lambda _: self._has_ended.set())

            try:
                self._run_improver()
            finally:
                self._has_ended.set()
            for thread in threads:
                thread.result()  # Raises the thread's exception, if any.

    def _run_prover(self) -> None:
        """Prove optimality, but help the improver while the time-indexed model is too large."""
        if self._is_shop:
            self._prover.prove()
            return

        seconds = 0.5
        is_large = self._view.activities > _MEDIUM_PROJECT
        if is_large:
            # Large projects often meet their bound, and its short windows lead the search there.
            self._prover.try_lower_bound(seconds)
            self._prover.solve_interval_model(seconds, options={})

        lns_factor = 4 if is_large and self._heuristics.supports_genetic else 0.5
        while not self._is_over() and not time_indexed.is_small(self._view, self._best.upper_bound):
            seconds *= 2
            self._prover.solve_interval_model(seconds, options={})
            self._heuristics.search_neighbourhoods(seconds * lns_factor, rng_name=f"help {seconds}")
        self._prover.prove()

    def _run_improver(self) -> None:
        """Run the heuristics in rounds, each three times as long as the last, up to a limit."""
        round_index = 0
        while not self._is_over():
            seconds = _FIRST_ROUND_SECONDS * 3 ** min(round_index, _LAST_GROWING_ROUND)
            if self._is_shop:
                self._job_shop_round(round_index, seconds)
            else:
                self._project_round(round_index, seconds)
            round_index += 1

    def _job_shop_round(self, round_index: int, seconds: float) -> None:
        tabu_seconds = self._seconds(share=0.9, at_most=5 * seconds)
        self._heuristics.tabu_search(effort=round_index + 1, seconds=tabu_seconds)
        self._shave()
        self._run_lns(round_index, self._seconds(share=1.0, at_most=0.5 * seconds))

    def _project_round(self, round_index: int, seconds: float) -> None:
        makespan_before = self._best.upper_bound

        # The first round takes smaller shares, so that a short run has time left for shaving.
        is_first_round = round_index == 0
        genetic_share = 0.3 if is_first_round else 0.75
        lns_share = 0.3 if is_first_round else 1.0

        genetic_seconds = self._seconds(genetic_share, at_most=seconds)
        self._heuristics.evolve(effort=round_index, seconds=genetic_seconds)
        self._run_lns(round_index, self._seconds(lns_share, at_most=self._max_lns_seconds(seconds)))
        if is_first_round:
            self._shave()

        # If the heuristics gain nothing, alternate between two stronger propagators of CP-SAT.
        is_stalled = self._best.upper_bound == makespan_before
        if self._best.start is None or (is_stalled and self._view.activities <= _MEDIUM_PROJECT):
            options = CLIQUES if round_index % 2 == 0 else EDGE_FINDING
            self._prover.solve_interval_model(self._seconds(share=0.5, at_most=seconds), options)

    def _max_lns_seconds(self, round_seconds: float) -> float:
        if self._view.activities <= _SMALL_PROJECT:
            return 0.1 * round_seconds
        if self._heuristics.supports_genetic:
            return 0.3 * round_seconds
        return round_seconds

    def _run_lns(self, round_index: int, seconds: float) -> None:
        self._heuristics.search_neighbourhoods(seconds, rng_name=f"turn {round_index}")

    def _shave(self) -> None:
        """Spend a little time on the verified bound, whose proof needs no solver."""
        step = Step(self._run, self._seconds(share=0.08, at_most=20.0), self._is_over)
        self._best.shave(lambda: step.stopping() is not None)

    def _seconds(self, share: float, at_most: float = math.inf) -> float:
        """Return a share of the remaining time, up to `at_most`; without a limit, `at_most`."""
        remaining = self._run.remaining()
        if remaining is None:
            return at_most
        return min(at_most, share * remaining + 0.05)

    def _is_over(self) -> bool:
        return self._best.is_closed or self._has_ended.is_set() or self._run.stopping() is not None
