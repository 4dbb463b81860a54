"""A portfolio of CP-SAT and heuristics that minimises the makespan of a project.

A short run of CP-SAT solves most projects. If a gap remains, two threads work side by side:

- The *prover* asks CP-SAT for a shorter schedule until there is none.
- The *improver* runs heuristics in turns of growing length: a genetic algorithm (tabu search for a
  job shop) and large neighbourhood search. It also raises the verified bound by shaving.

They share an `Incumbent` with the best schedule and bounds. CP-SAT releases the interpreter lock
while it searches, so threads suffice. With one worker, the heuristics run before the prover.

CP-SAT has two models. The *interval* model suits any project. The *time-indexed* model proves
faster, but it grows with the activities' time windows, so it needs a short makespan.

All sizes, shares of time and seconds in this file are tuning values.
"""

import math
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any

import numpy as np

from planner.models.rcpsp.lags import longest
from planner.solvers.contract import Part, Run, StopReason
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.rcpsp import cpsat_model, cycle_structures, neighbourhoods, sgs, time_indexed
from planner.solvers.rcpsp.cpsat_model import MakespanModel
from planner.solvers.rcpsp.generation import has_cycle, mirrored, network, serial
from planner.solvers.rcpsp.genetic import Evolution
from planner.solvers.rcpsp.incumbent import SOLVER, Incumbent
from planner.solvers.rcpsp.tabu import Tabu, is_shop
from planner.solvers.resources import cores

_BASE_OPTIONS = {
    "num_workers": 1,
    # Linear relaxations of cumulative resources are weak and cost most of the time.
    "linearization_level": 0,
    "cp_model_probing_level": 0,
    "symmetry_level": 0,
    "max_presolve_iterations": 1,
    "use_disjunctive_constraint_in_cumulative": False,
    # Each line of a log would wait for the interpreter, and two solvers cannot share a signal.
    "log_search_progress": False,
    "catch_sigint_signal": False,
    "relative_gap_limit": 0.0,
}
_CLIQUES = {"use_disjunctive_constraint_in_cumulative": True}
_EDGE_FINDING = {**_CLIQUES, "use_timetable_edge_finding_in_cumulative": True}
"""Halves the speed, but sees overloads of long intervals that clauses do not (Vilim 2011)."""
_NEIGHBOURHOOD_OPTIONS = {
    **_BASE_OPTIONS,
    "max_number_of_conflicts": 200,
    "cp_model_presolve": False,
    "use_sat_inprocessing": False,
    "auto_detect_greater_than_at_least_one_of": False,
}

_SMALL = 64
"""Activities up to which the proof, and not the schedule, is the hard part."""
_MEDIUM = 150
"""Activities up to which stronger propagation is worth its time."""
_LARGE = 400
"""Activities above which justifying one schedule gains sooner than the genetic algorithm."""
_FIRST_CONFLICTS = 2000
"""CP-SAT solves most projects within this many conflicts, before a second core is used."""
_RESTART_SECONDS = 1.0
"""Seconds for which the prover keeps a model, even if the improver finds a shorter schedule."""
_TABU_MOVES_PER_ACTIVITY = 50
"""The length of one round of tabu search."""
_TABU_RESTART_NOISE = 1.5
"""Standard deviation of the noise on the starts when tabu search restarts, in mean durations."""
_NEIGHBOURHOOD_GROWTH = 1.1


class _Step(Part):
    """A part of a run that ends after `seconds`, which may be infinite, or once `is_over`."""

    def __init__(self, whole: Run, seconds: float, is_over: Callable[[], bool]) -> None:
        super().__init__(whole, None if math.isinf(seconds) else seconds)
        self._is_over = is_over

    def stopping(self) -> StopReason | None:
        return "gap" if self._is_over() else super().stopping()


class Portfolio:
    """The searches of the portfolio. Each passes its schedules and bounds to the incumbent."""

    def __init__(self, best: Incumbent) -> None:
        self._best = best
        self._view = best.view
        self._run = best.run
        self._workers = best.run.budget.workers or cores()
        # The genetic algorithm uses the serial scheme, which cannot handle cycles of lags.
        self._can_evolve = best.view.activities <= sgs.MAX_ACTIVITIES and not has_cycle(best.view)
        self._is_shop = is_shop(best.view)
        self._neighbourhood_size = 20.0
        self._has_ended = threading.Event()
        """Set when the prover or the improver ends, so that the other threads stop too."""

    def search(self) -> None:
        """Search until the gap is closed or the run must stop."""
        if self._best.start is None:
            self._find_first_schedule()
        if self._view.activities <= _MEDIUM:
            first_options = {**_CLIQUES, "max_number_of_conflicts": _FIRST_CONFLICTS}
            self.by_intervals(self._seconds(share=0.15), first_options)
        elif self._view.activities > _LARGE and not has_cycle(self._view):
            self.justify()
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
            # With a time limit, the clock should end the tabu search, so ask for a long turn.
            turn = 8 if has_time_limit else 0
            self._tabu_search(turn, self._seconds(share=0.4))
        else:
            self._evolve(turn=1, seconds=self._seconds(share=0.4))
            if has_time_limit:
                self._best.is_repeatable = False
                share = 0.2 if self._can_evolve else 0.6
                self._search_neighbourhoods("alone", self._seconds(share, at_most=60.0))
                self._shave()
        self.prove()

    def _search_in_threads(self) -> None:
        """Run the improver here and the prover in a thread. Further cores go to a third search."""
        self._best.is_repeatable = False
        with ThreadPoolExecutor(2) as pool:
            prover = pool.submit(copy_context().run, self._run_prover)
            threads = [prover]
            if self._workers > 2:
                options = {**_CLIQUES, "num_workers": self._workers - 2, "linearization_level": 1}
                threads.append(
                    pool.submit(copy_context().run, self.by_intervals, math.inf, options)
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
            self.prove()
            return

        seconds = 0.5
        is_large = self._view.activities > _MEDIUM
        if is_large:
            # Large projects often meet their bound, and its short windows lead the search there.
            bound = self._best.open_range().low
            self._solve(cpsat_model.build(self._view, bound, bound), bound, seconds, {})
            self.by_intervals(seconds, {})

        neighbourhood_factor = 4 if is_large and self._can_evolve else 0.5
        while not self._is_over() and not time_indexed.is_small(self._view, self._best.upper_bound):
            seconds *= 2
            self.by_intervals(seconds, {})
            self._search_neighbourhoods(f"help {seconds}", seconds * neighbourhood_factor)
        self.prove()

    def _run_improver(self) -> None:
        """Run the heuristics in turns, each three times as long as the last, up to a limit."""
        turn = 0
        while not self._is_over():
            seconds = 2.0 * 3 ** min(turn, 8)
            if self._is_shop:
                self._tabu_search(turn + 1, self._seconds(share=0.9, at_most=5 * seconds))
                self._shave()
                self._search_neighbourhoods(
                    f"turn {turn}", self._seconds(share=1.0, at_most=0.5 * seconds)
                )
            else:
                self._improve_project(turn, seconds)
            turn += 1

    def _improve_project(self, turn: int, seconds: float) -> None:
        """Run one turn of the improver on a project that is not a job shop."""
        best = self._best
        makespan_before = best.upper_bound
        if self._view.activities <= _SMALL:
            neighbourhood_seconds = 0.1 * seconds
        elif self._can_evolve:
            neighbourhood_seconds = 0.3 * seconds
        else:
            neighbourhood_seconds = seconds

        # The first turn takes smaller shares, so that a short run has time left for shaving.
        if turn == 0:
            self._evolve(turn, self._seconds(share=0.3, at_most=seconds))
            self._search_neighbourhoods(f"turn {turn}", self._seconds(0.3, neighbourhood_seconds))
            self._shave()
        else:
            self._evolve(turn, self._seconds(share=0.75, at_most=seconds))
            self._search_neighbourhoods(f"turn {turn}", self._seconds(1.0, neighbourhood_seconds))

        # If the heuristics gain nothing, try CP-SAT with stronger propagation than the prover's.
        is_stalled = best.upper_bound == makespan_before
        if best.start is None or (is_stalled and self._view.activities <= _MEDIUM):
            options = _EDGE_FINDING if turn % 2 else _CLIQUES
            self.by_intervals(self._seconds(share=0.5, at_most=seconds), options)

    def prove(self) -> None:
        """Ask CP-SAT for a shorter schedule until there is none."""
        view = self._view
        while not self._is_over():
            low, high = self._best.open_range()
            start = self._best.start
            if self._is_shop and start is not None:
                # Guided by the best schedule, the solver finds shorter ones near it on the way.
                makespan = sgs.makespan(view, start)
                model = cpsat_model.build(view, low, makespan, hint=start)
                self._solve(model, makespan, math.inf, {}, stop_if_outdated=True)
            elif time_indexed.is_small(view, high):
                model = time_indexed.build(view, low, high)
                options = {"cp_model_presolve": False}
                self._solve(model, high, math.inf, options, stop_if_outdated=True)
            else:
                self.by_intervals(math.inf, {})

    def by_intervals(self, seconds: float, options: Mapping[str, Any]) -> None:
        """Search the interval model for a shorter schedule, with these extra CP-SAT options."""
        if self._is_over():
            return
        low, high = self._best.open_range()
        model = cpsat_model.build(self._view, low, high, order_variables=options is _EDGE_FINDING)
        self._solve(model, high, seconds, options)

    def justify(self) -> None:
        """Shift the best schedule to the end and back again, as long as that shortens it."""
        best, view = self._best, self._view
        forward, backward = network(view), mirrored(view)
        start = best.start
        if start is None:
            return

        makespan_before = math.inf
        while best.upper_bound < makespan_before and not self._is_over():
            makespan_before = best.upper_bound
            start = sgs.shift_right(view, backward, start)
            best.offer("schedules", start)
            if not self._is_over():
                start = serial(forward, start.astype(np.float64))
                best.offer("schedules", start)

    def _evolve(self, turn: int, seconds: float) -> None:
        """Run the genetic algorithm, with more schedules and generations in later turns."""
        view, run = self._view, self._run
        known = self._best.start
        if known is None or self._is_over() or not self._can_evolve:
            return
        started_at = run.elapsed()
        if math.isfinite(seconds):
            self._best.is_repeatable = False

        def time_spent() -> float:
            return 1.0 if self._is_over() else (run.elapsed() - started_at) / seconds

        size = min(256, 48 * 2**turn)
        generations = (view.activities // 3 + 10) * 3**turn
        evolution = Evolution(view, run.rng(f"population {turn}"))
        for start in evolution.schedules(known, size, generations, time_spent):
            self._best.offer("schedules", start)

    def _tabu_search(self, turn: int, seconds: float) -> None:
        """Run rounds of tabu search on a job shop, more of them in later turns."""
        best, view = self._best, self._view
        rng = self._run.rng(f"tabu {turn}")
        step = _Step(self._run, seconds, self._is_over)
        if math.isfinite(seconds):
            best.is_repeatable = False
        if best.start is None:
            return

        tabu = Tabu(view, best.start, rng)
        moves = _TABU_MOVES_PER_ACTIVITY * view.activities
        incumbent_before = best.upper_bound
        for _ in range(3 ** (turn + 1)):
            tabu_before = tabu.makespan
            for start in tabu.improvements(moves, lambda: bool(step.stopping())):
                best.offer("schedules", start)
            if step.stopping() is not None:
                return

            if best.upper_bound < min(incumbent_before, tabu.makespan):
                # Another thread found a shorter schedule during this round.
                tabu.restart(best.start)
            elif tabu.makespan == tabu_before:
                # The round gained nothing, so restart from a perturbed copy of the best schedule.
                noise = rng.normal(0, _TABU_RESTART_NOISE * view.duration.mean(), view.activities)
                tabu.restart(serial(network(view), best.start + noise))
            incumbent_before = best.upper_bound

    def _search_neighbourhoods(self, random_stream: str, seconds: float) -> None:
        """Run large neighbourhood search, which also accepts schedules of equal makespan."""
        best, view = self._best, self._view
        start = best.start
        step = _Step(self._run, seconds, self._is_over)
        rng = self._run.rng(random_stream)
        while start is not None and step.stopping() is None:
            neighbourhood = neighbourhoods.around(view, start, round(self._neighbourhood_size), rng)
            makespan = sgs.makespan(view, start)
            model = cpsat_model.build(neighbourhood, min(best.lower_bound, makespan), makespan)
            options = {**_NEIGHBOURHOOD_OPTIONS, "random_seed": int(rng.integers(2**31))}
            outcome = solve_cpsat(model.model, run=step, options=options)

            # The size settles where half of the neighbourhoods are solved to optimality.
            if outcome.status is Status.OPTIMAL:
                growth = _NEIGHBOURHOOD_GROWTH
            else:
                growth = 1 / _NEIGHBOURHOOD_GROWTH
            new_size = max(4.0, self._neighbourhood_size * growth)
            self._neighbourhood_size = min(view.activities, new_size)

            if outcome.values is not None:
                start = model.starts(outcome.values)
                best.offer(SOLVER, start)
            if best.upper_bound < sgs.makespan(view, start):
                start = best.start

    def _find_first_schedule(self) -> None:
        """Schedule each strongly connected component of the lag graph alone, and join them.

        The project is feasible if and only if every component is.
        """
        best, view = self._best, self._view
        components = cycle_structures.structures(view)
        local_start = np.zeros(view.activities, np.int64)
        step = self._run.part(share=0.6, seconds=60.0)
        for members in sorted(components, key=len):
            if len(members) == 1:
                continue
            component = view.among(members)
            model = cpsat_model.build(component, 0, longest(component))
            options = {**_BASE_OPTIONS, "stop_after_first_solution": True}
            outcome = solve_cpsat(model.model, run=step, options=options)
            best.backends = outcome.backends

            if outcome.status is Status.INFEASIBLE:
                # A lower bound above the upper bound marks the project as infeasible.
                best.conflict = members
                best.take_solver_bound(best.upper_bound + view.period)
                return
            if outcome.values is None:
                best.is_repeatable = False
                return
            local_start[members] = model.starts(outcome.values)
        best.offer("schedules", cycle_structures.join(view, components, local_start))

    def _shave(self) -> None:
        step = _Step(self._run, self._seconds(share=0.08, at_most=20.0), self._is_over)
        self._best.shave(lambda: step.stopping() is not None)

    def _solve(
        self,
        model: MakespanModel,
        max_makespan: int,
        seconds: float,
        options: Mapping[str, Any],
        *,
        stop_if_outdated: bool = False,
    ) -> None:
        """Run CP-SAT on a model that contains all schedules up to `max_makespan`.

        With `stop_if_outdated`, stop once another thread has a shorter schedule than this search,
        so that the caller can build a tighter model.
        """
        best = self._best
        # The model says nothing about longer schedules, so it cannot prove a higher bound.
        bound_if_infeasible = max_makespan + model.period
        makespans_found = [bound_if_infeasible]
        earliest_restart = self._run.elapsed() + _RESTART_SECONDS

        def on_solution(values: Any, objective: float, _: float | None) -> None:
            start = model.starts(values)
            makespans_found.append(sgs.makespan(self._view, start))
            best.offer(SOLVER, start)

        def on_bound(value: float) -> None:
            best.take_solver_bound(min(bound_if_infeasible, math.ceil(value) * model.period))

        def is_over() -> bool:
            is_outdated = best.start is not None and best.upper_bound < min(makespans_found)
            if self._is_over():
                return True
            return stop_if_outdated and is_outdated and self._run.elapsed() > earliest_restart

        outcome = solve_cpsat(
            model.model,
            run=_Step(self._run, seconds, is_over),
            on_solution=on_solution,
            on_bound=on_bound,
            options={**_BASE_OPTIONS, **options},
        )

        best.backends = outcome.backends
        if outcome.stopped_by == "time":
            best.is_repeatable = False
        if outcome.values is not None:
            best.offer(SOLVER, model.starts(outcome.values))
        if outcome.status is Status.INFEASIBLE:
            best.take_solver_bound(bound_if_infeasible)
        elif outcome.bound is not None:
            on_bound(outcome.bound)

    def _seconds(self, share: float, at_most: float = math.inf) -> float:
        """Return a share of the remaining time, up to `at_most`; without a limit, `at_most`."""
        remaining = self._run.remaining()
        if remaining is None:
            return at_most
        return min(at_most, share * remaining + 0.05)

    def _is_over(self) -> bool:
        return self._best.is_closed or self._has_ended.is_set() or self._run.stopping() is not None
