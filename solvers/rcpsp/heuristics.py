"""Heuristics that shorten a project's best schedule.

They are justification, a genetic algorithm, tabu search for job shops, and large neighbourhood
search with CP-SAT. The `Incumbent` is shared with other threads. It holds the best schedule
(`start`, or `None`) and its makespan (`upper_bound`), and is marked as not repeatable once the
clock may influence the result.

A call ends after its `seconds`, which may be infinite, or after the iterations that its `effort`
allows: each level from 0 on triples them.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.rcpsp import cpsat_model, neighbourhoods, sgs
from planner.solvers.rcpsp.generation import has_cycle, mirrored, network, serial
from planner.solvers.rcpsp.genetic import Evolution
from planner.solvers.rcpsp.incumbent import SOLVER, Incumbent
from planner.solvers.rcpsp.prover import BASE_OPTIONS, Step
from planner.solvers.rcpsp.tabu import Tabu

_NEIGHBOURHOOD_OPTIONS = {
    **BASE_OPTIONS,
    "max_number_of_conflicts": 200,
    "cp_model_presolve": False,
    "use_sat_inprocessing": False,
    "auto_detect_greater_than_at_least_one_of": False,
}
_TABU_MOVES_PER_ACTIVITY = 50
"""The length of one round of tabu search."""
_TABU_RESTART_NOISE = 1.5
"""Standard deviation of the noise on the starts when tabu search restarts, in mean durations."""
_NEIGHBOURHOOD_GROWTH = 1.1


class Heuristics:
    """Each heuristic offers its schedules to the incumbent, and ends once `is_over()`."""

    def __init__(self, best: Incumbent, is_over: Callable[[], bool]) -> None:
        self._best = best
        self._view = best.view
        self._run = best.run
        self._is_over = is_over
        # The genetic algorithm uses the serial scheme, which cannot handle cycles of lags.
        is_small_enough = best.view.activities <= sgs.MAX_ACTIVITIES
        self.supports_genetic = is_small_enough and not has_cycle(best.view)
        self._neighbourhood_size = 20.0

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

    def evolve(self, effort: int, seconds: float) -> None:
        """Run the genetic algorithm, with more schedules and generations at a higher effort."""
        view, run = self._view, self._run
        known = self._best.start
        if known is None or self._is_over() or not self.supports_genetic:
            return
        started_at = run.elapsed()
        if math.isfinite(seconds):
            self._best.is_repeatable = False

        def time_spent() -> float:
            """Return the share of `seconds` that has passed; 1 ends the evolution."""
            return 1.0 if self._is_over() else (run.elapsed() - started_at) / seconds

        size = min(256, 48 * 2**effort)
        generations = (view.activities // 3 + 10) * 3**effort
        evolution = Evolution(view, run.rng(f"population {effort}"))
        for start in evolution.schedules(known, size, generations, time_spent):
            self._best.offer("schedules", start)

    def tabu_search(self, effort: int, seconds: float) -> None:
        """Run rounds of tabu search on a job shop, more of them at a higher effort."""
        best, view = self._best, self._view
        rng = self._run.rng(f"tabu {effort}")
        step = Step(self._run, seconds, self._is_over)
        if math.isfinite(seconds):
            best.is_repeatable = False
        if best.start is None:
            return

        tabu = Tabu(view, best.start, rng)
        moves = _TABU_MOVES_PER_ACTIVITY * view.activities
        incumbent_before = best.upper_bound
        for _ in range(3 ** (effort + 1)):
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

    def search_neighbourhoods(self, seconds: float, *, rng_name: str) -> None:
        """Run large neighbourhood search, which also accepts schedules of equal makespan."""
        best, view = self._best, self._view
        start = best.start
        step = Step(self._run, seconds, self._is_over)
        rng = self._run.rng(rng_name)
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
