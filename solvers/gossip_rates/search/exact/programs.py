"""Conic formulations of the gossip objectives, with strictly feasible starting points.

Let P = I - 11^T / n. The objectives on rates are:

    fastest_mixing    maximise lambda_2
    gradient_rate     maximise sqrt(lambda_2 / max_e R_e)
    fewest_messages   minimise the total cost divided by that root, the "messages"
    total_resistance  minimise n tr L^+

Multiplying all rates by a factor improves lambda_2, the root and the total resistance by the same
factor. So instead of optimising one of these within the budgets, the program fixes it at 1 and
minimises the factor tau by which the budgets must grow. With the scaled rates x = tau * rate, each
budget weight @ rate <= 1 becomes weight @ x <= tau.

The root is at least 1 exactly if some level s satisfies max_e R_e <= s <= lambda_2. For the two
objectives with the root, s is therefore a variable too. The variables are ordered x, s, tau.

    objective         constraints                    optimal value
    fastest_mixing    L(x) >= P                      lambda_2 = 1 / tau
    gradient_rate     L(x) >= s P,  R_e(x) <= s      gradient rate = 1 / tau
    fewest_messages   L(x) >= s P,  R_e(x) <= s      messages = tau * total budget
    total_resistance  1 / (n tr L(x)^+) >= 1         n tr L^+ = tau

The objectives `fdla` (fastest distributed linear averaging) and `fmmc` (fastest mixing Markov
chain) choose the weights w of a mixing matrix I - L(w), and have no budgets. They minimise its
spectral radius r, the last variable, subject to -r P <= P - L(w) <= r P.

All matrix inequalities are written as a `LaplacianLmi`, which requires

    sign L + (constant + slope @ extras) P >= 0,

where the extras are the variables after the rates or weights: (tau), (s, tau) or (r).
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.laplacian.matrices import (
    components,
    dense_laplacian,
    edge_forms,
    pseudo_inverse,
)
from planner.models.gossip_rates.view import NetworkView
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
    """A program, with the constraints whose duals form the certificate; `None` if it lacks one."""

    program: ConicProgram
    used: IntArray
    """The edge of each rate variable. If workers have clocks, each usable edge occurs twice: once
    for the calls of each of its ends."""
    eigenvalue: LaplacianLmi | None = None
    """The constraint on lambda_2, whose dual is the Gram matrix of an embedding of the nodes."""
    min_eigenvalue: LaplacianLmi | None = None
    """The constraint on the smallest eigenvalue of a mixing matrix."""
    resistance: ResistanceCone | None = None
    """The constraint on the resistance of each edge."""
    trace: TotalResistanceCone | None = None
    """The constraint on the total resistance."""
    budgets: LinearRows | None = None
    budget_names: tuple[tuple[str, int], ...] = ()
    """The kind and index of each budget row: ("total", 0), ("node", i), ("count", 0), ("set", k),
    ("clock", i), ("nic", i) or ("edge", e)."""


class _ObjectiveConstraints(NamedTuple):
    """The constraints that express an objective on rates, and a point strictly inside them."""

    start: FloatArray
    eigenvalue: LaplacianLmi | None = None
    resistance: ResistanceCone | None = None
    trace: TotalResistanceCone | None = None


def weights_model(view: NetworkView) -> RateModel:
    """Return the program of `fdla` or `fmmc`; its variables are the weights and the radius."""
    used = np.flatnonzero(view.usable)  # The edges that are not forbidden.
    ends = view.ends[used]  # The two nodes of each, shape (m, 2).
    m = len(used)

    upper, lower = radius_constraints(view.nodes, ends)
    cones: list[Cone] = [upper, lower]

    # A Markov chain has non-negative weights, which sum to at most 1 at each node.
    node_limits: LinearRows | None = None
    names: tuple[tuple[str, int], ...] = ()
    if view.objective == "fmmc":
        cones.append(
            VariableBounds(np.arange(m), sign=1.0, limit=np.zeros(m), variable_count=m + 1)
        )

        # The row of a node is 1 - (the sum of the weights of its edges) > 0. For the variables z,
        # `LinearRows(matrix, constant)` requires constant + matrix @ z > 0.
        matrix = np.zeros((view.nodes, m + 1))
        for end in ends.T:
            matrix[end, np.arange(m)] = -1.0
        node_limits = LinearRows(matrix, np.ones(view.nodes))
        names = tuple(("node", node) for node in range(view.nodes))
        cones.append(node_limits)

    # Start with the weight 1 / (2 max degree) on every edge, and r safely above the radius, which
    # leaves out the last eigenvalue, 1, which belongs to the all-ones vector.
    degree = np.bincount(ends.ravel(), minlength=view.nodes)
    weight = np.full(m, 0.5 / float(degree.max()))
    eigenvalues = np.linalg.eigvalsh(np.eye(view.nodes) - dense_laplacian(view.nodes, ends, weight))
    radius = float(max(eigenvalues[-2], -eigenvalues[0]))
    start = np.append(weight, radius + 0.5 * (1 - radius) + 0.01)

    program = ConicProgram(np.append(np.zeros(m), 1.0), tuple(cones), start)
    return RateModel(
        program,
        used,
        eigenvalue=upper,
        min_eigenvalue=lower,
        budgets=node_limits,
        budget_names=names,
    )


def radius_constraints(nodes: int, ends: IntArray) -> tuple[LaplacianLmi, LaplacianLmi]:
    """Return the upper and the lower limit on the eigenvalues of P - L, by the radius r."""
    # `upper` is L + (r - 1) P >= 0, so no eigenvalue of P - L is above r. `lower` is
    # -L + (r + 1) P >= 0, so none is below -r.
    radius_slope = np.ones(1)
    upper = LaplacianLmi(nodes, ends, radius_slope, sign=1.0, constant=-1.0)
    lower = LaplacianLmi(nodes, ends, radius_slope, sign=-1.0, constant=1.0)
    return upper, lower


def rates_model(
    view: NetworkView, sets: tuple[IntArray, ...] = (), *, perturbation: FloatArray | None = None
) -> RateModel | None:
    """Return the program of an objective on rates; `None` if the minimum rates exceed a budget.

    Parameters
    ----------
    view
        The network, its limits and its objective.
    sets
        Node sets of odd size, each of which adds Edmonds' constraint for rounds of matchings.
    perturbation
        Factors in (0, 1], shape (m,), on the starting rates' excess over the minimum rates.
    """
    # If workers have clocks, either end of an edge may initiate ("call") an exchange. Each edge
    # then has two variables, the call rates of its ends, and its rate is their sum.
    used = np.flatnonzero(view.usable)
    if view.clock is not None:
        used = np.tile(used, 2)
    min_rate, max_rate = view.min_rate[used], view.max_rate[used]

    # Each row is one budget, weight @ rate <= 1.
    rows = [BudgetRow(row.name, row.weight[used]) for row in limit_rows(view, sets)]
    if view.clock is not None:
        # A maximum rate limits the sum of an edge's two call rates, so it becomes a row.
        max_rate = np.full(len(used), NO_LIMIT)
        rows += [*clock_rows(view, used), *max_rate_rows(view, used)]
    if any(row.weight @ min_rate > 1 + 1e-9 for row in rows):
        return None

    # A rate is fixed if its two limits coincide, or if the minimum rates saturate one of its
    # budgets. Such constraints have no interior. They are dropped, and the solver instead moves
    # only in the directions that keep these rates fixed (`_direction_basis`).
    is_fixed = max_rate - min_rate <= SATURATION_TOLERANCE * max_rate
    for row in rows:
        if row.weight @ min_rate >= 1 - SATURATION_TOLERANCE:
            is_fixed |= row.weight > 0
    rows = [row for row in rows if (row.weight[~is_fixed] > 0).any()]

    interior = interior_rates(rows, min_rate, max_rate, is_fixed)
    if perturbation is not None:
        interior = min_rate + perturbation[used] * (interior - min_rate)
    start, eigenvalue, resistance, trace = objective_constraints(view, used, interior)
    variable_count = len(start)

    # The limits of an edge scale with tau too: tau * min_rate <= x <= tau * max_rate. In
    # `VariableBounds`, the sign 1 gives a lower bound and -1 an upper bound.
    adjustable = np.flatnonzero(~is_fixed)
    capped = np.flatnonzero(~is_fixed & (max_rate < NO_LIMIT))
    lower_bounds = VariableBounds(
        adjustable, sign=1.0, limit=min_rate[adjustable], variable_count=variable_count
    )
    upper_bounds = VariableBounds(
        capped, sign=-1.0, limit=max_rate[capped], variable_count=variable_count
    )
    budgets = _scaled_budgets(rows, variable_count)

    # Minimise tau. A cone's `size` is 0 if it has no constraints.
    cones: list[Cone | None] = [eigenvalue, resistance, trace, lower_bounds, upper_bounds, budgets]
    program = ConicProgram(
        objective=np.append(np.zeros(variable_count - 1), 1.0),
        cones=tuple(cone for cone in cones if cone is not None and cone.size),
        start=start,
        basis=_direction_basis(is_fixed, min_rate, variable_count),
    )
    return RateModel(
        program,
        used,
        eigenvalue=eigenvalue,
        resistance=resistance,
        trace=trace,
        budgets=budgets if rows else None,
        budget_names=tuple(row.name for row in rows),
    )


def objective_constraints(
    view: NetworkView, used: IntArray, interior: FloatArray
) -> _ObjectiveConstraints:
    """Return the constraints of the objective, as in the table above, and a starting point.

    `interior` holds rates strictly within the budgets. The start multiplies them by twice the
    smallest tau that satisfies the constraints.
    """
    ends = view.ends[used]
    is_disconnected = components(view.nodes, ends[interior > 0]).max() > 0
    if is_disconnected:
        raise CapabilityError(NO_INTERIOR)

    if view.objective == "total_resistance":
        tau = 2 * view.nodes * float(np.trace(pseudo_inverse(view.nodes, ends, interior)))
        trace = TotalResistanceCone(view.nodes, ends)
        return _ObjectiveConstraints(np.append(interior * tau, tau), trace=trace)

    connectivity = float(np.linalg.eigvalsh(dense_laplacian(view.nodes, ends, interior))[1])
    if view.objective == "fastest_mixing":
        tau = 2 / connectivity
        # L - P >= 0, in which the only extra, tau, does not occur.
        eigenvalue = LaplacianLmi(view.nodes, ends, slope=np.zeros(1), constant=-1.0)
        return _ObjectiveConstraints(np.append(interior * tau, tau), eigenvalue)

    # Scaling the rates by tau turns the largest resistance R into R / tau, and lambda_2 into
    # tau lambda_2. With this tau, they become s / 2 and 2 s for s = `level`, so both constraints
    # hold strictly.
    max_resistance = float(edge_forms(pseudo_inverse(view.nodes, ends, interior), ends).max())
    tau = 2 * np.sqrt(max_resistance / connectivity)
    level = np.sqrt(max_resistance * connectivity)

    # L - s P >= 0 for the extras (s, tau), and R_e <= s, where s is the variable after the rates.
    eigenvalue = LaplacianLmi(view.nodes, ends, slope=np.array([-1.0, 0.0]))
    resistance = ResistanceCone(view.nodes, ends, limit_index=len(used))
    return _ObjectiveConstraints(np.append(interior * tau, [level, tau]), eigenvalue, resistance)


def _scaled_budgets(rows: list[BudgetRow], variable_count: int) -> LinearRows:
    """Return the constraints tau - weight @ x > 0."""
    matrix = np.zeros((len(rows), variable_count))
    for index, row in enumerate(rows):
        matrix[index, : len(row.weight)] = -row.weight
        matrix[index, -1] = 1.0
    return LinearRows(matrix, np.zeros(len(rows)))


def _direction_basis(
    is_fixed: np.ndarray, min_rate: FloatArray, variable_count: int
) -> FloatArray | None:
    """Return columns that span the directions with x = tau * min_rate on the fixed rates.

    `None` stands for all directions, if no rate is fixed.
    """
    if not is_fixed.any():
        return None

    # Fixed rates lose their own columns. They move only with tau, whose column is the last.
    fixed = np.flatnonzero(is_fixed)
    basis = np.eye(variable_count)
    basis[fixed, -1] = min_rate[fixed]
    result: FloatArray = np.delete(basis, fixed, axis=1)
    return result
