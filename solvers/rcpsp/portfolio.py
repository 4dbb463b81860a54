"""Two searches side by side that share the best schedule: one shortens it, one proves it least.

CP-SAT leaves the interpreter free while it searches, so that threads suffice.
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
from planner.solvers.rcpsp.cpsat_model import Built
from planner.solvers.rcpsp.generation import has_cycle, mirrored, network, serial
from planner.solvers.rcpsp.genetic import Evolution
from planner.solvers.rcpsp.incumbent import SOLVER, Incumbent
from planner.solvers.rcpsp.tabu import Tabu, is_shop
from planner.solvers.resources import cores

_LEARNING = {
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
_NEIGHBOURHOOD = {
    **_LEARNING,
    "max_number_of_conflicts": 200,
    "cp_model_presolve": False,
    "use_sat_inprocessing": False,
    "auto_detect_greater_than_at_least_one_of": False,
}
_SMALL, _MEDIUM = 64, 150
"""Activities up to which the proof is the hard part, and stronger propagation worth its time."""
_LARGE = 400
"""Activities above which justifying one schedule gains sooner than breeding many."""
_PATIENCE = 1.0
"""Seconds for which the prover keeps a model that a shorter schedule has outdated."""
_EASY = 2000
"""Conflicts within which most projects are closed, before a second core is used."""
_SHAVED = (0.08, 20.0)
"""Share of the time that remains, and the most seconds, in which the certificate is raised."""
_ROUND = 50
"""Tabu moves per activity after which a search that gained nothing starts from another schedule."""
_SHAKE = 1.5
"""Standard deviation, in mean durations, of the noise on the best starts that gives it."""


class _Step(Part):
    """A part of a run that also ends when it is no longer needed."""

    def __init__(self, whole: Run, seconds: float | None, is_over: Callable[[], bool]) -> None:
        super().__init__(whole, seconds)
        self._is_over = is_over

    def stopping(self) -> StopReason | None:
        return "gap" if self._is_over() else super().stopping()


class Portfolio:
    """The searches, each of which leaves what it finds in the incumbent."""

    def __init__(self, best: Incumbent) -> None:
        self._best, self._view, self._run = best, best.view, best.run
        self._workers = best.run.budget.workers or cores()
        self._breeds = best.view.activities <= sgs.LARGEST and not has_cycle(best.view)
        self._is_shop = is_shop(best.view)
        self._free = 20.0
        self._ended = threading.Event()

    def search(self) -> None:
        """Search until the gap is closed or the run is to stop."""
        if self._best.start is None:
            self._join_structures()
        if self._view.activities <= _MEDIUM:
            self.by_intervals(
                self._seconds(0.15, math.inf), {**_CLIQUES, "max_number_of_conflicts": _EASY}
            )
        elif self._view.activities > _LARGE and not has_cycle(self._view):
            self.justify()
        if self._is_over():
            return
        if self._workers == 1:
            self._alone()
            return
        self._best.is_repeatable = False
        with ThreadPoolExecutor(2) as pool:
            others = [pool.submit(copy_context().run, self._prove_or_help)]
            if self._workers > 2:
                options = {**_CLIQUES, "num_workers": self._workers - 2, "linearization_level": 1}
                others.append(pool.submit(copy_context().run, self.by_intervals, math.inf, options))
            others[0].add_done_callback(lambda _: self._ended.set())
            try:
                self._improve()
            finally:
                self._ended.set()
            for each in others:
                each.result()

    def prove(self) -> None:
        """Look for a shorter schedule until there is none; restart when another finds one."""
        best, view = self._best, self._view
        while not self._is_over():
            floor, below = best.wanted()
            if self._is_shop and (start := best.start) is not None:
                # Guided by the best schedule, the solver finds shorter ones near it on the way.
                ceiling = sgs.makespan(view, start)
                built = cpsat_model.shortest(view, floor, ceiling, hint=start)
                self._solve(built, ceiling, math.inf, {}, restarts=True)
            elif time_indexed.is_small(view, below):
                built = time_indexed.shortest(view, floor, below)
                self._solve(built, below, math.inf, {"cp_model_presolve": False}, restarts=True)
            else:
                self.by_intervals(math.inf, {})

    def by_intervals(self, seconds: float, options: Mapping[str, Any]) -> None:
        """Look for a shorter schedule in the model of intervals."""
        if not self._is_over():
            floor, below = self._best.wanted()
            built = cpsat_model.shortest(self._view, floor, below, orders=options is _EDGE_FINDING)
            self._solve(built, below, seconds, options)

    def justify(self) -> None:
        """Push the best schedule to the end and back while that shortens it; offer each pass."""
        best, view, start = self._best, self._view, self._best.start
        forward, backward, before = network(view), mirrored(view), math.inf
        while start is not None and best.ceiling < before and not self._is_over():
            before = best.ceiling
            late = serial(backward, -(start + view.duration).astype(np.float64))
            start = sgs.makespan(view, late) - late - view.duration
            best.offer("schedules", start)
            if not self._is_over():
                start = serial(forward, start.astype(np.float64))
                best.offer("schedules", start)

    def evolve(self, turn: int, seconds: float) -> None:
        """Breed a population, which is larger and lives longer from turn to turn."""
        view, run, known = self._view, self._run, self._best.start
        if known is None or self._is_over() or not self._breeds:
            return
        begun = run.elapsed()
        self._best.is_repeatable &= math.isinf(seconds)

        def spent() -> float:
            return 1.0 if self._is_over() else (run.elapsed() - begun) / seconds

        size, generations = min(256, 48 << turn), (view.activities // 3 + 10) * 3**turn
        evolution = Evolution(view, run.rng(f"population {turn}"))
        for start in evolution.schedules(known, size, generations, spent):
            self._best.offer("schedules", start)

    def resequence(self, turn: int, seconds: float) -> None:
        """Search the sequences of a shop for some rounds, more from turn to turn."""
        best, view, rng = self._best, self._view, self._run.rng(f"tabu {turn}")
        step = _Step(self._run, None if math.isinf(seconds) else seconds, self._is_over)
        best.is_repeatable &= math.isinf(seconds)
        if best.start is None:
            return
        tabu, known = Tabu(view, best.start, rng), best.ceiling
        for _ in range(3 ** (turn + 1)):
            before = tabu.makespan
            for start in tabu.improvements(_ROUND * view.activities, lambda: bool(step.stopping())):
                best.offer("schedules", start)
            if step.stopping() is not None:
                return
            if best.ceiling < min(known, tabu.makespan):
                tabu.restart(best.start)
            elif tabu.makespan == before:
                noise = rng.normal(0, _SHAKE * view.duration.mean(), view.activities)
                tabu.restart(serial(network(view), best.start + noise))
            known = best.ceiling

    def rearrange(self, stream: str, seconds: float) -> None:
        """Solve neighbourhoods, of a size at which every other one is searched to its end."""
        best, view, start = self._best, self._view, self._best.start
        step, rng = _Step(self._run, seconds, self._is_over), self._run.rng(stream)
        while start is not None and step.stopping() is None:
            near = neighbourhoods.around(view, start, round(self._free), rng)
            ceiling = sgs.makespan(view, start)
            built = cpsat_model.shortest(near, min(best.floor, ceiling), ceiling)
            options = {**_NEIGHBOURHOOD, "random_seed": int(rng.integers(2**31))}
            outcome = solve_cpsat(built.model, run=step, options=options)
            growth = 1.1 if outcome.status is Status.OPTIMAL else 1 / 1.1
            self._free = min(view.activities, max(4.0, self._free * growth))
            if outcome.values is not None:
                start = built.starts(outcome.values)
                best.offer(SOLVER, start)
            if best.ceiling < sgs.makespan(view, start):
                start = best.start

    def _alone(self) -> None:
        """Search on one core; without a time limit no clock decides, so that runs are alike."""
        if self._is_shop:
            self.resequence(0 if self._run.remaining() is None else 8, self._seconds(0.4, math.inf))
            self.prove()
            return
        self.evolve(1, self._seconds(0.4, math.inf))
        if self._run.remaining() is not None:
            self._best.is_repeatable = False
            self.rearrange("alone", self._seconds(0.2 if self._breeds else 0.6, 60.0))
            self._shave()
        self.prove()

    def _prove_or_help(self) -> None:
        """Prove; but while the windows are too long for that to be likely, also rearrange."""
        if self._is_shop:
            self.prove()
            return
        seconds, is_large = 0.5, self._view.activities > _MEDIUM
        if is_large:
            # Large projects often meet their bound, and its short windows lead the search there.
            floor = self._best.wanted()[0]
            self._solve(cpsat_model.shortest(self._view, floor, floor), floor, seconds, {})
            self.by_intervals(seconds, {})
        while not self._is_over() and not time_indexed.is_small(self._view, self._best.ceiling):
            seconds *= 2
            self.by_intervals(seconds, {})
            self.rearrange(f"help {seconds}", seconds * (4 if is_large and self._breeds else 0.5))
        self.prove()

    def _join_structures(self) -> None:
        """Schedule each cycle structure alone, the small ones first, and join them."""
        best, view = self._best, self._view
        parts, within = cycle_structures.structures(view), np.zeros(view.activities, np.int64)
        step = self._run.part(0.6, 60.0)
        for members in sorted((each for each in parts if len(each) > 1), key=len):
            part = view.among(members)
            built = cpsat_model.shortest(part, 0, longest(part))
            options = {**_LEARNING, "stop_after_first_solution": True}
            outcome = solve_cpsat(built.model, run=step, options=options)
            best.backends = outcome.backends
            if outcome.status is Status.INFEASIBLE:
                best.conflict = members
                best.take_word(best.ceiling + view.period)
            if outcome.values is None:
                best.is_repeatable &= outcome.status is Status.INFEASIBLE
                return
            within[members] = built.starts(outcome.values)
        best.offer("schedules", cycle_structures.joined(view, parts, within))

    def _improve(self) -> None:
        """Take turns of growing length between all that does not run on the prover's core."""
        best, turn = self._best, 0
        while not self._is_over():
            seconds, before = 2.0 * 3 ** min(turn, 8), best.ceiling
            if self._is_shop:
                self.resequence(turn + 1, self._seconds(0.9, 5 * seconds))
                self._shave()
                self.rearrange(f"turn {turn}", self._seconds(1.0, 0.5 * seconds))
                turn += 1
                continue
            is_small = self._view.activities <= _SMALL
            self.evolve(turn, self._seconds(0.75 if turn else 0.3, seconds))
            share = 0.1 if is_small else 0.3 if self._breeds else 1.0
            self.rearrange(f"turn {turn}", self._seconds(1.0 if turn else 0.3, share * seconds))
            if turn == 0:
                self._shave()
            if best.start is None or (best.ceiling == before and self._view.activities <= _MEDIUM):
                options = _EDGE_FINDING if turn % 2 else _CLIQUES
                self.by_intervals(self._seconds(0.5, seconds), options)
            turn += 1

    def _shave(self) -> None:
        step = _Step(self._run, self._seconds(*_SHAVED), self._is_over)
        self._best.shave(lambda: step.stopping() is not None)

    def _solve(
        self,
        built: Built,
        ceiling: int,
        seconds: float,
        options: Mapping[str, Any],
        *,
        restarts: bool = False,
    ) -> None:
        """Search a model of all schedules that end by `ceiling`."""
        best, beyond = self._best, ceiling + built.period
        reached, until = [beyond], self._run.elapsed() + _PATIENCE

        def solution(values: Any, objective: float, _: float | None) -> None:
            start = built.starts(values)
            reached.append(sgs.makespan(self._view, start))
            best.offer(SOLVER, start)

        def bound(value: float) -> None:
            best.take_word(min(beyond, math.ceil(value) * built.period))

        def is_over() -> bool:
            is_outdone = best.start is not None and best.ceiling < min(reached)
            return self._is_over() or (restarts and is_outdone and self._run.elapsed() > until)

        step = _Step(self._run, None if math.isinf(seconds) else seconds, is_over)
        outcome = solve_cpsat(
            built.model,
            run=step,
            on_solution=solution,
            on_bound=bound,
            options={**_LEARNING, **options},
        )
        best.backends = outcome.backends
        best.is_repeatable &= outcome.stopped_by != "time"
        if outcome.values is not None:
            best.offer(SOLVER, built.starts(outcome.values))
        if outcome.status is Status.INFEASIBLE:
            best.take_word(beyond)
        elif outcome.bound is not None:
            bound(outcome.bound)

    def _seconds(self, share: float, most: float) -> float:
        """Return a share of the time that remains, but no more than `most`."""
        remaining = self._run.remaining()
        return most if remaining is None else min(most, share * remaining + 0.05)

    def _is_over(self) -> bool:
        return self._best.is_closed or self._ended.is_set() or self._run.stopping() is not None
