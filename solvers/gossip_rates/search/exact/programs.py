"""Conic formulations of the gossip objectives, with strictly feasible starting points.

The budgets on the rates lambda are homogenised: the variables are mu = tau lambda and the scale
tau, which is minimised. With L the Laplacian, P = I - 11^T / n and R_e the effective resistance of
edge e, each objective becomes one or two constraints:

    fastest_mixing    L(mu) >= P                        lambda_2  = 1 / tau
    fewest_messages   L(mu) >= s P,  R_e(mu) <= s       F         = tau * total cost
    gradient_rate     L(mu) >= s P,  R_e(mu) <= s       gamma     = 1 / tau
    total_resistance  1 / (n tr L(mu)^+) >= 1               n tr L^+  = tau
    fdla, fmmc        -r P <= P - L(w) <= r P           radius    = r

F is the communication cost and gamma the gradient rate. Fixed rates, including those in a budget
that the minimum rates saturate, have no interior and are kept proportional to tau.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.gossip_rates.laplacian.matrices import (
    components,
    dense_laplacian,
    pseudo_inverse,
)
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView
from planner.solvers.gossip_rates.common.limits import (
    SATURATION_TOLERANCE,
    BudgetRow,
    clock_rows,
    interior_rates,
    limit_rows,
    max_rate_rows,
)
from planner.solvers.gossip_rates.search.exact.cones import Cone, LinearRows, VariableBounds
from planner.solvers.gossip_rates.search.exact.definite_cone import LaplacianLmi
from planner.solvers.gossip_rates.search.exact.interior_point import NO_INTERIOR, ConicProgram
from planner.solvers.gossip_rates.search.exact.resistance_cones import (
    ResistanceCone,
    TotalResistanceCone,
)


@dataclass(frozen=True, slots=True)
class RateModel:
    """A program, with the constraints whose duals form the certificate."""

    program: ConicProgram
    used: IntArray
    """The edge of each rate variable. With clocks, every usable edge occurs twice."""
    eigenvalue: LaplacianLmi | None = None
    """The constraint on lambda_2, whose dual is the Gram matrix of the embedding."""
    min_eigenvalue: LaplacianLmi | None = None
    """The constraint on the smallest eigenvalue (synchronous averaging)."""
    resistance: ResistanceCone | None = None
    trace: TotalResistanceCone | None = None
    rows: LinearRows | None = None
    names: tuple[tuple[str, int], ...] = ()
    """What each row limits: ("total", 0), ("node", i), ("count", 0), ("set", k), ("clock", i),
    ("nic", i) or ("edge", e)."""


def weights_model(view: NetworkView) -> RateModel:
    """Return the program of `fdla` or `fmmc`; variables are the weights and the radius."""
    used = np.flatnonzero(view.usable)
    ends, m = view.ends[used], len(used)
    degree = np.bincount(ends.ravel(), minlength=view.nodes)
    weight = np.full(m, 0.5 / float(degree.max()))
    values = np.linalg.eigvalsh(np.eye(view.nodes) - dense_laplacian(view.nodes, ends, weight))
    radius = float(max(values[-2], -values[0]))
    slope = np.ones(1)
    upper = LaplacianLmi(view.nodes, ends, slope, 1.0, -1.0)
    lower = LaplacianLmi(view.nodes, ends, slope, -1.0, 1.0)
    cones: list[Cone] = [upper, lower]
    rows: LinearRows | None = None
    names: tuple[tuple[str, int], ...] = ()
    if view.objective == "fmmc":
        cones.append(VariableBounds(np.arange(m), 1.0, np.zeros(m), m + 1))
        table = np.zeros((view.nodes, m + 1))
        for end in ends.T:
            table[end, np.arange(m)] = -1.0
        rows = LinearRows(table, np.ones(view.nodes))
        names = tuple(("node", node) for node in range(view.nodes))
        cones.append(rows)
    start = np.append(weight, radius + 0.5 * (1 - radius) + 0.01)
    program = ConicProgram(np.append(np.zeros(m), 1.0), tuple(cones), start)
    return RateModel(program, used, eigenvalue=upper, min_eigenvalue=lower, rows=rows, names=names)


def rates_model(
    view: NetworkView, sets: tuple[IntArray, ...] = (), *, perturbation: FloatArray | None = None
) -> RateModel | None:
    """Return the program of an objective on rates; `None` if the minimum rates are infeasible.

    `sets` adds odd-set constraints. `perturbation`, shape (m,) in (0, 1], scales the starting
    rates.
    """
    used = np.flatnonzero(view.usable)
    if view.clock is not None:
        used = np.tile(used, 2)
    min_rate, max_rate = view.min_rate[used], view.max_rate[used]
    rows = [BudgetRow(row.name, row.weight[used]) for row in limit_rows(view, sets)]
    if view.clock is not None:
        # A maximum rate limits the sum of an edge's two call rates, so it becomes a row.
        max_rate = np.full(len(used), NO_LIMIT)
        rows += [*clock_rows(view, used), *max_rate_rows(view, used)]
    if any(row.weight @ min_rate > 1 + 1e-9 for row in rows):
        return None
    fixed = max_rate - min_rate <= SATURATION_TOLERANCE * max_rate
    for row in rows:
        if row.weight @ min_rate >= 1 - SATURATION_TOLERANCE:
            fixed |= row.weight > 0
    rows = [row for row in rows if (row.weight[~fixed] > 0).any()]
    interior = interior_rates(rows, min_rate, max_rate, fixed)
    if perturbation is not None:
        interior = min_rate + perturbation[used] * (interior - min_rate)
    model = _objective_cones(view, used, interior)
    m, size = len(used), len(model.program.start)
    free = np.flatnonzero(~fixed)
    lower_bounds = VariableBounds(free, 1.0, min_rate[free], size)
    capped = np.flatnonzero(~fixed & (max_rate < NO_LIMIT))
    upper_bounds = VariableBounds(capped, -1.0, max_rate[capped], size)
    table = np.zeros((len(rows), size))
    for index, row in enumerate(rows):
        table[index, :m] = -row.weight
        table[index, -1] = 1.0
    budgets = LinearRows(table, np.zeros(len(rows)))
    cones = (*model.program.cones, lower_bounds, upper_bounds, budgets)
    program = ConicProgram(
        np.append(np.zeros(size - 1), 1.0),
        tuple(cone for cone in cones if cone.size),
        model.program.start,
        _free_basis(fixed, min_rate, size),
    )
    return RateModel(
        program,
        used,
        model.eigenvalue,
        resistance=model.resistance,
        trace=model.trace,
        rows=budgets if rows else None,
        names=tuple(row.name for row in rows),
    )


def _objective_cones(view: NetworkView, used: IntArray, interior: FloatArray) -> RateModel:
    """Return the constraints of the objective and a start strictly inside, from inner rates."""
    ends, m = view.ends[used], len(used)
    if components(view.nodes, ends[interior > 0]).max() > 0:
        raise CapabilityError(NO_INTERIOR)
    if view.objective == "total_resistance":
        trace = TotalResistanceCone(view.nodes, ends)
        scale = 2 * view.nodes * float(np.trace(pseudo_inverse(view.nodes, ends, interior)))
        return RateModel(_partial((trace,), interior, scale), used, trace=trace)
    connectivity = float(np.linalg.eigvalsh(dense_laplacian(view.nodes, ends, interior))[1])
    if view.objective == "fastest_mixing":
        eigenvalue = LaplacianLmi(view.nodes, ends, np.zeros(1), 1.0, -1.0)
        return RateModel(_partial((eigenvalue,), interior, 2 / connectivity), used, eigenvalue)
    inverse, (i, j) = pseudo_inverse(view.nodes, ends, interior), ends.T
    max_resistance = float((inverse[i, i] + inverse[j, j] - 2 * inverse[i, j]).max())
    eigenvalue = LaplacianLmi(view.nodes, ends, np.array([-1.0, 0.0]))
    resistance = ResistanceCone(view.nodes, ends, m)
    # Scaling the rates by k gives R / k and k lambda_2. This k leaves slack on both sides of s.
    scale = 2 * np.sqrt(max_resistance / connectivity)
    level = np.sqrt(max_resistance * connectivity)
    program = _partial((eigenvalue, resistance), interior, scale, level)
    return RateModel(program, used, eigenvalue, resistance=resistance)


def _partial(
    cones: tuple[Cone, ...], interior: FloatArray, scale: float, *extras: float
) -> ConicProgram:
    start = np.concatenate([interior * scale, extras, [scale]])
    return ConicProgram(np.zeros(0), cones, start)


def _free_basis(fixed: np.ndarray, min_rate: FloatArray, size: int) -> FloatArray | None:
    """Return a basis of the directions that keep the fixed rates at tau times their value."""
    if not fixed.any():
        return None
    fixed_index = np.flatnonzero(fixed)
    table = np.eye(size)
    table[fixed_index, -1] = min_rate[fixed_index]
    result: FloatArray = np.delete(table, fixed_index, axis=1)
    return result
