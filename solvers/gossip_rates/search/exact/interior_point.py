"""Primal-dual interior-point method with Mehrotra's (1992) predictor-corrector steps.

It minimises f^T z subject to a list of `Cone` constraints, starting from a strictly feasible point.
Each cone keeps its own slacks and multipliers. Their mean product mu measures the distance from the
optimum: the duality gap is mu times the number of such pairs, the barrier degree.

Each step factorises one Newton system in the direction dz, and solves it twice. The caller sees
every iterate, from which it extracts a plan and a dual bound, and decides when to stop.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.solvers.gossip_rates.search.exact.cones import Cone

MAX_STEPS = 100
MIN_STEP = 1e-7
"""Step length below which the method counts as having broken down."""
BACKTRACKING = 0.7
"""Factor by which a step is shortened while it leaves the feasible region."""
BOUNDARY_FRACTION = 0.9
"""Fraction of the step to the boundary that is always taken."""
BOUNDARY_BONUS = 0.09
"""Increase of that fraction if the predictor could take a full step."""
RIDGES = (0.0, 1e-15, 1e-13, 1e-11)
"""Values added to the unit diagonal, in turn, until the Cholesky factorisation succeeds."""
REFINEMENT_STEPS = 2
"""Steps of iterative refinement, which reduce the error of the ridge and of rounding."""

NO_INTERIOR = "the limits leave no strictly feasible rates; relax the tightest one"


@dataclass(frozen=True, slots=True)
class ConicProgram:
    """A convex program whose N variables are the rates of edges, and a few auxiliary ones."""

    objective: FloatArray
    """The vector f, shape (N,)."""
    cones: tuple[Cone, ...]
    start: FloatArray
    """A point strictly inside every cone."""
    basis: FloatArray | None = None
    """Columns that span the allowed directions dz, or `None` if all are allowed. This is how linear
    equations, such as fixed rates, are kept."""

    @property
    def barrier_degree(self) -> int:
        """Number of pairs of a slack and a multiplier."""
        return sum(cone.size for cone in self.cones)


def follow_central_path(
    program: ConicProgram, on_iterate: Callable[[FloatArray, float], bool]
) -> FloatArray:
    """Run the method and return its last iterate; the cones then hold the matching multipliers.

    `on_iterate(z, mu)` is called before each step, and returns whether to stop. The method also
    stops after `MAX_STEPS` steps, or on numerical breakdown.
    """
    cones = program.cones
    z = program.start
    # `set_point` evaluates a cone's slacks at z, and returns whether z is strictly inside.
    is_inside = [cone.set_point(z) for cone in cones]
    if not all(is_inside):
        raise CapabilityError(NO_INTERIOR)

    # The initial duality gap equals the initial objective.
    degree = program.barrier_degree
    initial_mu = max(float(program.objective @ z), 1e-300) / degree
    for cone in cones:
        cone.init_duals(initial_mu)

    for _ in range(MAX_STEPS):
        mu = sum(cone.gap() for cone in cones) / degree
        if on_iterate(z, mu):
            break
        next_point = _step(program, z, mu, degree)
        if next_point is None:
            break
        z = next_point
    return z


def _step(program: ConicProgram, z: FloatArray, mu: float, degree: int) -> FloatArray | None:
    """Return the next iterate, or `None` on numerical breakdown.

    The Newton direction that aims at a mean product t solves H dz = sum of cone.rhs(t) - f, where
    each cone adds its term to the matrix H. A cone's `gap` is its sum of slack * multiplier, and
    `gap_after` is that sum after a trial step. Slacks move by the primal step length, and
    multipliers by the dual one.
    """
    cones = program.cones
    hessian = np.zeros((len(z), len(z)))
    for cone in cones:
        cone.add_hessian(hessian)
    solve = _factorise(hessian, program.basis)
    if solve is None:
        return None

    # Predictor: the affine-scaling direction, which aims at mu = 0 and would reach `affine_mu`. By
    # Mehrotra's rule, the target is mu (affine_mu / mu)^3: the more progress, the lower the target.
    for cone in cones:
        cone.set_corrector(on=False)
    dz = solve(sum(cone.rhs(0.0) for cone in cones) - program.objective)
    primal_step, dual_step = _step_lengths(cones, dz, mu=0.0, fraction=1.0)
    affine_mu = sum(cone.gap_after(primal_step, dual_step) for cone in cones) / degree
    target_mu = mu * min(1.0, max(affine_mu / mu, 0.0)) ** 3

    # Corrector: aim at that target, with the predictor's second-order term.
    for cone in cones:
        cone.set_corrector(on=True)
    dz = solve(sum(cone.rhs(target_mu) for cone in cones) - program.objective)
    fraction = BOUNDARY_FRACTION + BOUNDARY_BONUS * min(primal_step, dual_step)
    primal_step, dual_step = _step_lengths(cones, dz, target_mu, fraction)

    # The step to the boundary is only an estimate for some cones, so backtrack until it is inside.
    while primal_step > MIN_STEP:
        next_point = z + primal_step * dz
        if all(cone.set_point(next_point) for cone in cones):
            for cone in cones:
                cone.take_step(primal_step, dual_step)
            return next_point
        primal_step *= BACKTRACKING

    # Restore the slacks of the last feasible point.
    for cone in cones:
        cone.set_point(z)
    return None


def _step_lengths(
    cones: tuple[Cone, ...], dz: FloatArray, mu: float, fraction: float
) -> tuple[float, float]:
    """Set the cones' direction, and return a `fraction` of the longest primal and dual steps."""
    steps_to_boundary = [cone.set_direction(dz, mu) for cone in cones]
    longest_primal = min(primal for primal, _ in steps_to_boundary)
    longest_dual = min(dual for _, dual in steps_to_boundary)
    return min(1.0, fraction * longest_primal), min(1.0, fraction * longest_dual)


def _factorise(
    hessian: FloatArray, basis: FloatArray | None
) -> Callable[[FloatArray], FloatArray] | None:
    """Return a function that solves hessian @ dz = rhs within the span of `basis`.

    `hessian` may be overwritten. The result is `None` if it is not numerically positive definite.
    """
    from scipy.linalg import LinAlgError, cho_factor, cho_solve

    if basis is not None:
        hessian = basis.T @ hessian @ basis
    diagonal = hessian.diagonal()
    if not np.isfinite(diagonal).all() or (diagonal <= 0).any():
        return None

    # Scale to a unit diagonal, in place because the matrix is large.
    scale = 1 / np.sqrt(diagonal)
    scaled = hessian
    scaled *= scale[:, None]
    scaled *= scale

    for ridge in RIDGES:
        ridged = scaled.copy().T  # In LAPACK's order, so that it makes no further copy.
        ridged[np.diag_indices_from(ridged)] += ridge
        try:
            factors = cho_factor(ridged, lower=True, overwrite_a=True, check_finite=False)
        except LinAlgError:
            continue
        break
    else:
        return None

    def solve(rhs: FloatArray) -> FloatArray:
        reduced = rhs if basis is None else basis.T @ rhs
        scaled_rhs = reduced * scale

        solution = cho_solve(factors, scaled_rhs, check_finite=False)
        for _ in range(REFINEMENT_STEPS):
            residual = scaled_rhs - scaled @ solution
            solution = solution + cho_solve(factors, residual, check_finite=False)

        solution = solution * scale
        result: FloatArray = solution if basis is None else basis @ solution
        return result

    return solve
