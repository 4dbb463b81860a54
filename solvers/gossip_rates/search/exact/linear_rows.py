"""The interior-point method on the SDP of `planner.formulate`, with a user's linear constraints.

The model's own budgets and the added constraints form one polytope of rates, in the model's units.
The objective is expressed by the cones of `programs`, over the same iterate z:

    rates     z = (tau x, ..., tau), and a row a @ x <= b becomes a @ (tau x) <= b tau
    weights   z = (x, radius), and the rows stay as they are

At the end, each of these cones is replaced by a tangent plane. The resulting LP is a relaxation, so
its optimum is a bound, and its duals are the shadow prices.
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.errors import CapabilityError, StoppedError
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.solvers.contract import Run, StopReason
from planner.solvers.engines.cvxpy_rows import is_linear_in, polytope_of, put_duals
from planner.solvers.engines.outcome import Outcome, Status, grade
from planner.solvers.engines.polytope import Polytope, centred, null_space, relative_interior
from planner.solvers.engines.solutions import cvxpy_values
from planner.solvers.engines.threads import blas_threads
from planner.solvers.formulation import BUILT_IN
from planner.solvers.gossip_rates.formulation.sdp import GossipSdp
from planner.solvers.gossip_rates.search.exact.cones import Cone, LinearRows
from planner.solvers.gossip_rates.search.exact.definite_cone import LaplacianLmi
from planner.solvers.gossip_rates.search.exact.incumbent import MAXIMISED
from planner.solvers.gossip_rates.search.exact.interior_point import (
    ConicProgram,
    follow_central_path,
)
from planner.solvers.gossip_rates.search.exact.programs import (
    objective_constraints,
    radius_constraints,
)

_ACCURACY = 1e-9
"""Relative duality gap at which to stop. The tangents of resistances lose two or three digits."""
_SMOOTH_ACCURACY = 1e-12
"""The same for the total resistance, whose tangent loses more because its optimum is flat."""
_STALL_ACCURACY, _STALL_STEPS = 2e-7, 8
"""Below this relative gap, the method also stops if so many steps have not halved it."""


class LinearRowSolver:
    """Solves the problem of a `GossipSdp` to which linear constraints were added."""

    def __init__(self, sdp: GossipSdp) -> None:
        self._sdp = sdp
        self._view = sdp.view
        self._is_synchronous = sdp.view.objective in SYNCHRONOUS
        self._has_relative_rates = sdp.view.objective == "fewest_messages"
        is_smooth = sdp.view.objective == "total_resistance"
        self._accuracy = _SMOOTH_ACCURACY if is_smooth else _ACCURACY

        # With clocks, the variables x are the calls of both ends, whose sum is an edge's rate.
        self._variables = [sdp.rate]
        self._edge_of_variable = sdp.used
        if sdp.named("calls"):
            self._variables.append(sdp.calls)
            self._edge_of_variable = np.tile(sdp.used, 2)
        self._ends = sdp.view.ends[self._edge_of_variable]

        self._cone_ids = {
            row.id for row in sdp.problem.constraints if not is_linear_in(row, self._variables)
        }

    def accepts(self, problem: Any) -> bool:
        """Return whether the problem differs from the original one only in linear constraints."""
        original = self._sdp.problem.objective
        if type(problem.objective) is not type(original):
            return False
        if problem.objective.expr.id != original.expr.id:
            return False

        other_ids = {
            row.id for row in problem.constraints if not is_linear_in(row, self._variables)
        }
        if other_ids != self._cone_ids:
            return False
        # The method scales relative rates, under which only rows without a constant stay true.
        return not self._has_relative_rates or not self._polytope(problem).limit.any()

    def solve(self, problem: Any, run: Run) -> Outcome:
        """Solve an accepted problem, and put the solution and the duals into it."""
        blank = Outcome(status=Status.UNKNOWN, backend=BUILT_IN, version="")
        polytope = self._polytope(problem)
        if self._has_relative_rates:  # The cost of the rates tau x is then tau.
            cost = self._view.cost[self._sdp.used] / self._view.cost.mean()
            polytope = polytope.with_rows(cost, np.ones(1))

        try:
            with blas_threads(run.budget.workers):
                started = self._start(polytope, run)
                if started is None:
                    return replace(blank, status=Status.INFEASIBLE)
                program, cones = started
                z, stopped_by = _minimise(program, run, self._accuracy)
        except StoppedError:
            return replace(blank, stopped_by=run.stopping())

        self._put_values(z)
        objective = float(problem.objective.value)
        bound = self._bound_and_duals(problem, polytope, cones, z)
        status, _ = grade(Status.FEASIBLE, objective, bound, gap=run.budget.gap)
        return replace(
            blank,
            status=status,
            stopped_by=None if status is Status.OPTIMAL else stopped_by,
            objective=objective,
            bound=bound,
            values=cvxpy_values(problem, None),
        )

    def _linear_rows(self, problem: Any) -> list[Any]:
        return [row for row in problem.constraints if row.id not in self._cone_ids]

    def _polytope(self, problem: Any) -> Polytope:
        """Return the linear constraints over the variables x."""
        polytope = polytope_of(self._linear_rows(problem), self._variables)
        polytope = polytope.without_remote_limits()
        if len(self._variables) == 1:
            return polytope
        on_rates, on_calls = np.hsplit(polytope.matrix, [len(self._sdp.used)])
        return polytope._replace(matrix=np.tile(on_rates, 2) + on_calls)

    def _over_iterate(self, polytope: Polytope, size: int) -> Polytope:
        """Return the rows over an iterate z with `size` entries."""
        matrix = np.zeros((len(polytope.limit), size))
        matrix[:, : len(self._ends)] = polytope.matrix
        if self._is_synchronous:
            return polytope._replace(matrix=matrix)
        matrix[:, -1] = -polytope.limit
        return polytope._replace(matrix=matrix, limit=np.zeros(len(matrix)))

    def _start(self, polytope: Polytope, run: Run) -> tuple[ConicProgram, list[Cone]] | None:
        """Return the program and the cones of its objective; `None` if it is infeasible."""
        interior = relative_interior(polytope, run)
        if interior is None:
            return None
        point, is_tight = interior
        if self._is_synchronous:
            return self._start_weights(polytope, point, is_tight, run)

        # From a vertex of an LP, the method may stall on the constraints of resistances.
        point = centred(polytope, point, is_tight)
        try:
            start, *optional = objective_constraints(self._view, self._edge_of_variable, point)
        except CapabilityError:  # The rates that may be positive do not connect the workers.
            return None
        cones: list[Cone] = [cone for cone in optional if cone is not None]
        return self._program(polytope, is_tight, cones, start), cones

    def _start_weights(
        self, polytope: Polytope, weight: FloatArray, is_tight: BoolArray, run: Run
    ) -> tuple[ConicProgram, list[Cone]] | None:
        """Return the same as `_start`, for the weights of a mixing matrix."""
        nodes, ends = self._view.nodes, self._ends
        cones: list[Cone] = [*radius_constraints(nodes, ends)]

        def above_spectrum(weight: FloatArray) -> FloatArray:
            """Append a number that exceeds both the radius and all eigenvalues of L."""
            eigenvalues = np.linalg.eigvalsh(dense_laplacian(nodes, ends, weight))
            return np.append(weight, 2 + np.abs(eigenvalues).max())

        if self._view.min_eigenvalue is not None:
            # Phase one minimises a limit t on the eigenvalues of L, until it is low enough.
            largest = 1 - self._view.min_eigenvalue
            start = above_spectrum(weight)
            below_t = LaplacianLmi(nodes, ends, np.ones(1), sign=-1.0)
            # This keeps it bounded, and excludes only weights with which averaging diverges.
            above_floor = LaplacianLmi(nodes, ends, np.zeros(1), constant=start[-1])
            phase_one = self._program(polytope, is_tight, [below_t, above_floor], start)
            z, _ = _minimise(phase_one, run, _ACCURACY, target=0.9 * largest)
            run.check()
            if z[-1] >= largest:
                return None
            weight = z[:-1]
            cones.append(LaplacianLmi(nodes, ends, np.zeros(1), sign=-1.0, constant=largest))
        return self._program(polytope, is_tight, cones, above_spectrum(weight)), cones

    def _program(
        self, polytope: Polytope, is_tight: BoolArray, cones: list[Cone], start: FloatArray
    ) -> ConicProgram:
        """Return the program that minimises the last variable within the cones and the polytope."""
        rows = self._over_iterate(polytope, len(start))
        scales = polytope.row_scales()
        matrix = rows.matrix / scales[:, None]
        limit = rows.limit / scales

        if not is_tight.all():
            cones = [*cones, LinearRows(-matrix[~is_tight], limit[~is_tight])]
        basis = null_space(matrix[is_tight]) if is_tight.any() else None
        return ConicProgram(_last_only(len(start)), tuple(cones), start, basis)

    def _put_values(self, z: FloatArray) -> None:
        """Store an iterate in the model's variables."""
        x = z[: len(self._ends)]
        if not self._is_synchronous and not self._has_relative_rates:
            x = x / z[-1]
        if len(self._variables) > 1:
            self._sdp.calls.value = x
            x = x.reshape(2, -1).sum(axis=0)
        self._sdp.put_rates(x)

    def _bound_and_duals(
        self, problem: Any, polytope: Polytope, cones: list[Cone], z: FloatArray
    ) -> float | None:
        """Solve the LP of tangent planes at z; store its duals, and return its bound."""
        relaxation = self._over_iterate(polytope, len(z))
        for cone in cones:
            slope, constant = cone.tangent(z)
            scale = np.abs(slope).max()
            relaxation = relaxation.with_rows(-slope / scale, np.array([constant / scale]))
        if self._is_synchronous:
            # A weight is an entry of the mixing matrix, so |weight| <= radius + 1. Without these
            # rows, rounding errors in the tangents would make the LP unbounded.
            signs = np.vstack([np.eye(len(z) - 1), -np.eye(len(z) - 1)])
            ones = np.ones(len(signs))
            relaxation = relaxation.with_rows(np.column_stack([signs, -ones]), ones)

        # This LP is small, and is solved even if the run has ended.
        outcome = relaxation.minimise(_last_only(len(z)), Run())
        if outcome.duals is None or outcome.objective is None:
            return None

        bound = outcome.objective
        duals = -outcome.duals
        if not self._is_synchronous and not self._has_relative_rates:
            if bound <= 0:
                return None
            # The model's objective is proportional to tau or to 1 / tau, and a row's limit is
            # multiplied by tau. So a dual is the objective's relative gain.
            bound = 1 / bound if self._view.objective in MAXIMISED else bound / self._view.nodes
            duals = duals * bound
        put_duals(self._linear_rows(problem), duals)
        return bound


def _minimise(
    program: ConicProgram, run: Run, accuracy: float, target: float = 0.0
) -> tuple[FloatArray, StopReason | None]:
    """Return the last iterate and the limit that ended the run; stop early at a `target`."""
    deadline = run.part()
    gaps: list[float] = []

    def is_done(z: FloatArray, mu: float) -> bool:
        gap = mu * program.barrier_degree
        gaps.append(gap)
        is_optimal = gap <= accuracy * z[-1]

        # If a few rows decide the optimum, it is far from unique, and rounding stalls the method.
        has_stalled = len(gaps) > _STALL_STEPS and 2 * gap > gaps[-1 - _STALL_STEPS]
        is_nearly_optimal = has_stalled and gap <= _STALL_ACCURACY * z[-1]
        return bool(is_optimal or is_nearly_optimal or z[-1] <= target or deadline.is_late())

    return follow_central_path(program, is_done), deadline.ended_by


def _last_only(size: int) -> FloatArray:
    """Return the cost vector of the last variable."""
    return np.append(np.zeros(size - 1), 1.0)
