"""A plan as values of a quantum model's variables, and the neighbourhoods in which it is changed.

To fit a plan to added constraints, the solver may first only drop demands, and then also change
protocols: those of the demands in violated rows, and then all. The search of the whole model, which
moves start times too, comes last.

A plan may use a protocol that is no candidate. The choices of that demand then get no values.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.entanglement_scheduling.costs.reserved_route import memories_held
from planner.models.entanglement_scheduling.plan import ReservationPlan, SchedulePlan
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import CLOSED
from planner.solvers.entanglement_scheduling.common.answers import candidate_starts
from planner.solvers.entanglement_scheduling.formulation.reservations import ReservationModel
from planner.solvers.entanglement_scheduling.formulation.timetable_variables import IntervalModel
from planner.solvers.formulation_start import (
    FIT_SHARE,
    PROBE_SHARE,
    FirstSolution,
    IntegerModel,
    Start,
)
from planner.solvers.libraries.interface import Assignment


@dataclass(frozen=True, slots=True)
class TimetableFit:
    """Relates timetables to the CP-SAT model, which has a literal `admitted` for each demand."""

    view: View
    cp: IntervalModel
    admitted: Mapping[str, Any]

    def assignment(self, plan: SchedulePlan) -> Assignment:
        """Return the plan's admissions, protocols and starts."""
        starts = [pair for of_demand in self._starts(plan) for pair in of_demand]
        return _admissions(self.admitted, plan) + self._protocols(plan) + starts

    def neighbourhoods(self, plan: SchedulePlan, unmet_rows: Sequence[Any]) -> Iterator[Assignment]:
        """Fix the starts and the unused protocols; free those of ever more demands."""
        constrained = {index for row in unmet_rows if row.has_linear() for index in row.linear.vars}

        # Even a dropped demand must meet a row on its starts, so those are never fixed.
        starts = []
        for of_demand in self._starts(plan):
            if constrained.isdisjoint(variable.index for variable, _ in of_demand):
                starts += of_demand

        unused = _unused(self._protocols(plan))
        yield starts + unused

        # CP-SAT needs much longer to find any solution if all demands may change their protocols.
        admitted = list(self.admitted.values())
        freed = set()
        for job, literals in zip(self.cp.jobs.jobs, self.cp.admit, strict=True):
            indices = {literal.index for literal in (admitted[job.demand], *literals)}
            if not constrained.isdisjoint(indices):
                freed |= indices
        of_others = [(literal, value) for literal, value in unused if literal.index not in freed]
        if 0 < len(of_others) < len(unused):
            yield starts + of_others

        if unused:
            yield starts

    def _protocols(self, plan: SchedulePlan) -> Assignment:
        known = candidate_starts(self.view, plan)
        values = []
        for job, literals in zip(self.cp.jobs.jobs, self.cp.admit, strict=True):
            if job.demand in plan.demand and job.demand not in known:
                continue
            alternative, _ = known.get(job.demand, (None, ()))
            for mode, literal in zip(job.modes, literals, strict=True):
                values.append((literal, int(mode.alternative == alternative)))
        return values

    def _starts(self, plan: SchedulePlan) -> Iterator[Assignment]:
        """Yield the starts of each admitted demand; a strictly periodic one has only the first."""
        known = candidate_starts(self.view, plan)
        for job, variables in zip(self.cp.jobs.jobs, self.cp.start, strict=True):
            if job.demand in known:
                _, times = known[job.demand]
                yield list(zip(variables, times, strict=False))


@dataclass(frozen=True, slots=True)
class ReservationFit:
    """Relates standing reservations to their ILP."""

    view: View
    ilp: ReservationModel

    def assignment(self, plan: ReservationPlan) -> Assignment:
        """Return the plan's admissions and candidates, and the qubits that its nodes need."""
        needed = np.maximum(self.view.network.minimum, memories_held(self.view, plan.reservations))
        qubits = list(zip(self.ilp.qubits.values(), needed.tolist(), strict=True))
        return _admissions(self.ilp.admitted, plan) + self._candidates(plan) + qubits

    def neighbourhoods(self, plan: ReservationPlan, _: Sequence[Any]) -> Iterator[Assignment]:
        """Fix the unused candidates."""
        yield _unused(self._candidates(plan))

    def _candidates(self, plan: ReservationPlan) -> Assignment:
        values = []
        for demand, (name, candidates) in enumerate(self.ilp.candidates.items()):
            planned = Counter(each for each in plan.reservations if each.demand == demand)
            is_used = [Counter(candidate.reservations) == planned for candidate in candidates]
            if planned and not any(is_used):
                continue
            for index, used in enumerate(is_used):
                values.append((self.ilp.candidate[name, index], int(used)))
        return values


def best_in_neighbourhoods(
    fit: TimetableFit | ReservationFit, program: IntegerModel, start: Start, run: Run
) -> FirstSolution:
    """Return the best solution in the neighbourhoods of a start, of which there is at least one."""
    plan: Any = start.plan
    best = None
    for fixed in fit.neighbourhoods(plan, start.unmet_rows):
        has_solution = best is not None and best.has_solution
        found = program.solve_with_fixed(
            fixed, run.part(PROBE_SHARE if has_solution else FIT_SHARE)
        )
        best = found if best is None else program.later_unless_worse(best, found)
        if run.stopping():
            break

    # No local search repairs what the added rows have cost, so the solver must regain it.
    assert best is not None
    has_lost = program.gain(start.value / program.scale, best.objective) < -CLOSED
    return FirstSolution(best, needs_all_time=has_lost)


def _admissions(admitted: Mapping[str, Any], plan: SchedulePlan | ReservationPlan) -> Assignment:
    served = set(plan.demand.tolist())
    return [(variable, int(demand in served)) for demand, variable in enumerate(admitted.values())]


def _unused(choices: Assignment) -> Assignment:
    return [(variable, value) for variable, value in choices if not value]
