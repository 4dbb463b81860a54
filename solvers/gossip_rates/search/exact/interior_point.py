"""Primal-dual interior-point method with Mehrotra's (1992) predictor-corrector steps.

It minimises f^T z subject to a list of `Cone` constraints, starting from a strictly feasible point.
Each step factorises one condensed Newton system in dz, and solves it twice. The caller sees every
iterate, from which it extracts a plan and a dual bound, and decides when to stop.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.solvers.gossip_rates.search.exact.cones import Cone

MAX_STEPS = 100
MIN_STEP = 1e-7
BACKTRACKING = 0.7
BOUNDARY_FRACTION, BOUNDARY_BONUS = 0.9, 0.09
"""Fraction of the step to the boundary that is taken, and its increase after a full predictor."""
RIDGES = (0.0, 1e-15, 1e-13, 1e-11)
"""Regularisations that are tried until the Cholesky factorisation succeeds."""
REFINEMENT_STEPS = 2


NO_INTERIOR = "the limits leave no strictly feasible rates; relax the tightest one"


@dataclass(frozen=True, slots=True)
class ConicProgram:
    """A convex program in the rates of edges and a few more variables."""

    objective: FloatArray
    cones: tuple[Cone, ...]
    start: FloatArray
    """A point strictly inside every cone."""
    basis: FloatArray | None = None
    """Basis of the allowed directions, shape (N, free), or `None` for all. It keeps fixed rates
    proportional to the last variable."""


def follow_central_path(
    program: ConicProgram, on_iterate: Callable[[FloatArray, float], bool]
) -> FloatArray:
    """Return the last iterate; `on_iterate(z, mu)` sees each one and returns whether to stop."""
    cones, z = program.cones, program.start
    inside = [cone.set_point(z) for cone in cones]
    if not all(inside):
        raise CapabilityError(NO_INTERIOR)
    degree = sum(cone.size for cone in cones)
    for cone in cones:
        cone.init_duals(max(float(program.objective @ z), 1e-300) / degree)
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
    """Return the next iterate, or `None` on numerical breakdown."""
    cones, size = program.cones, len(z)
    hessian = np.zeros((size, size))
    for cone in cones:
        cone.add_hessian(hessian)
    solve = _factorise(hessian, program.basis)
    if solve is None:
        return None
    # Predictor: the affine-scaling direction, whose progress sets the target for mu.
    for cone in cones:
        cone.set_corrector(on=False)
    dz = solve(sum(cone.rhs(0.0) for cone in cones) - program.objective)
    primal, dual = _step_lengths(cones, dz, 0.0, 1.0)
    affine_mu = sum(cone.gap_after(primal, dual) for cone in cones) / degree
    target = mu * min(1.0, max(affine_mu / mu, 0.0)) ** 3
    # Corrector: aim at that target, with the predictor's second-order term.
    for cone in cones:
        cone.set_corrector(on=True)
    dz = solve(sum(cone.rhs(target) for cone in cones) - program.objective)
    primal, dual = _step_lengths(
        cones, dz, target, BOUNDARY_FRACTION + BOUNDARY_BONUS * min(primal, dual)
    )
    while primal > MIN_STEP:
        if all(cone.set_point(z + primal * dz) for cone in cones):
            for cone in cones:
                cone.take_step(primal, dual)
            return z + primal * dz
        primal *= BACKTRACKING
    for cone in cones:
        cone.set_point(z)
    return None


def _step_lengths(
    cones: tuple[Cone, ...], dz: FloatArray, mu: float, fraction: float
) -> tuple[float, float]:
    """Return the primal and dual step lengths, as a fraction of those to the boundary."""
    reach = [cone.set_direction(dz, mu) for cone in cones]
    primal, dual = (fraction * min(side) for side in zip(*reach, strict=True))
    return min(1.0, primal), min(1.0, dual)


def _factorise(
    hessian: FloatArray, basis: FloatArray | None
) -> Callable[[FloatArray], FloatArray] | None:
    """Return a function that solves the Newton system, scaled in place by its diagonal."""
    from scipy.linalg import LinAlgError, cho_factor, cho_solve

    if basis is not None:
        hessian = basis.T @ hessian @ basis
    diagonal = hessian.diagonal()
    if not np.isfinite(diagonal).all() or (diagonal <= 0).any():
        return None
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
        reduced = reduced * scale
        solution = cho_solve(factors, reduced, check_finite=False)
        for _ in range(REFINEMENT_STEPS):
            solution = solution + cho_solve(
                factors, reduced - scaled @ solution, check_finite=False
            )
        solution = solution * scale
        result: FloatArray = solution if basis is None else basis @ solution
        return result

    return solve
