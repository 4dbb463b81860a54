"""Exact searches with CP-SAT for a schedule that is shorter than the best one known.

The `Incumbent` is shared with other threads. It holds the best schedule (`start`, or `None`), its
makespan (`upper_bound`) and the lower bound. Its *open range* is the makespans that must still be
excluded to close the gap.

CP-SAT has two models. The *interval* model suits any project. The *time-indexed* model proves
faster, but it grows with the activities' time windows, so it needs a short makespan.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from planner.models.rcpsp.lags import sufficient_horizon
from planner.solvers.contract import Part, Run, StopReason
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.rcpsp import cpsat_model, cycle_structures, sgs, time_indexed
from planner.solvers.rcpsp.cpsat_model import MakespanModel
from planner.solvers.rcpsp.incumbent import SOLVER, Incumbent

BASE_OPTIONS = {
    "num_workers": 1,
    # Linear relaxations of cumulative resources are weak and cost most of the time.
    "linearization_level": 0,
    "cp_model_probing_level": 0,
    "symmetry_level": 0,
    "max_presolve_iterations": 1,
    "use_disjunctive_constraint_in_cumulative": False,
    # Each line of a log would wait for the interpreter.
    "log_search_progress": False,
    "relative_gap_limit": 0.0,
}
CLIQUES = {"use_disjunctive_constraint_in_cumulative": True}
EDGE_FINDING = {**CLIQUES, "use_timetable_edge_finding_in_cumulative": True}
"""Halves the speed, but sees overloads of long intervals that clauses do not (Vilim 2011)."""
_RESTART_SECONDS = 1.0
"""Seconds for which the prover keeps a model, even if another thread finds a shorter schedule."""


class Step(Part):
    """A part of a run that ends after `seconds`, which may be infinite, or once `is_over`."""

    def __init__(self, whole: Run, seconds: float, is_over: Callable[[], bool]) -> None:
        super().__init__(whole, None if math.isinf(seconds) else seconds)
        self._is_over = is_over

    def stopping(self) -> StopReason | None:
        """Return why the step must stop now, or `None` if it may continue."""
        return "gap" if self._is_over() else super().stopping()


class Prover:
    """Runs CP-SAT, and passes its schedules and bounds to the incumbent.

    Every search ends once `is_over()`. `is_shop` says that the project is a job shop.
    """

    def __init__(self, best: Incumbent, is_over: Callable[[], bool], *, is_shop: bool) -> None:
        self._best = best
        self._view = best.view
        self._run = best.run
        self._is_over = is_over
        self._is_shop = is_shop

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
                self._solve(model, makespan, seconds=math.inf, options={}, stop_if_outdated=True)
            elif time_indexed.is_small(view, high):
                model = time_indexed.build(view, low, high)
                options = {"cp_model_presolve": False}
                self._solve(model, high, seconds=math.inf, options=options, stop_if_outdated=True)
            else:
                self.solve_interval_model(math.inf, {})

    def solve_interval_model(self, seconds: float, options: Mapping[str, Any]) -> None:
        """Search the interval model for a shorter schedule, with these extra CP-SAT options."""
        if self._is_over():
            return
        low, high = self._best.open_range()
        model = cpsat_model.build(self._view, low, high, order_variables=options is EDGE_FINDING)
        self._solve(model, high, seconds=seconds, options=options)

    def find_first_schedule(self) -> None:
        """Schedule each strongly connected component of the lag graph alone, and join them.

        The project is feasible if and only if every component is.
        """
        best, view = self._best, self._view
        components = cycle_structures.strong_components(view)
        local_start = np.zeros(view.activities, np.int64)
        step = self._run.part(share=0.6, seconds=60.0)
        for members in sorted(components, key=len):
            if len(members) == 1:
                continue
            component = view.restricted_to(members)
            model = cpsat_model.build(component, 0, sufficient_horizon(component))
            options = {**BASE_OPTIONS, "stop_after_first_solution": True}
            outcome = solve_cpsat(model.model, run=step, options=options)
            best.backends = outcome.backends

            if outcome.status is Status.INFEASIBLE:
                # A lower bound above the upper bound marks the project as infeasible.
                best.conflict = members
                best.take_solver_bound(best.upper_bound + view.time_gcd)
                return
            if outcome.values is None:
                best.is_repeatable = False
                return
            local_start[members] = model.starts(outcome.values)
        best.offer("schedules", cycle_structures.join(view, components, local_start))

    def try_lower_bound(self, seconds: float) -> None:
        """Search the interval model for a schedule whose makespan equals the lower bound."""
        bound = self._best.open_range().low
        model = cpsat_model.build(self._view, min_makespan=bound, max_makespan=bound)
        self._solve(model, bound, seconds=seconds, options={})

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
        bound_if_infeasible = max_makespan + model.time_unit
        makespans_found = [bound_if_infeasible]
        earliest_restart = self._run.elapsed() + _RESTART_SECONDS

        def on_solution(values: Any, objective: float, _: float | None) -> None:
            start = model.starts(values)
            makespans_found.append(sgs.makespan(self._view, start))
            best.offer(SOLVER, start)

        def on_bound(value: float) -> None:
            best.take_solver_bound(min(bound_if_infeasible, math.ceil(value) * model.time_unit))

        def is_over() -> bool:
            is_outdated = best.start is not None and best.upper_bound < min(makespans_found)
            if self._is_over():
                return True
            return stop_if_outdated and is_outdated and self._run.elapsed() > earliest_restart

        outcome = solve_cpsat(
            model.model,
            run=Step(self._run, seconds, is_over),
            on_solution=on_solution,
            on_bound=on_bound,
            options={**BASE_OPTIONS, **options},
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
