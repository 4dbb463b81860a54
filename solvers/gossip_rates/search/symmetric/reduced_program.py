"""The conic program with one rate per class of equivalent edges, and its starting point.

Its variables are the class rates u and the total cost tau. Let lambda_2 be the algebraic
connectivity at these rates, and R the largest effective resistance of an edge. The speed of gossip
is lambda_2 for the objective `fastest_mixing`, and sqrt(lambda_2 / R) for the others.

Both are proportional to the rates. So the program fixes the speed at 1, and minimises the tau that
this needs. The caller scales the rates to the real budget.

`ClassLmi` is the constraint lambda_2 + constant + slope @ extras >= 0, where the extras are the
variables after u.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.search.exact.cones import Cone, LinearRows, VariableBounds
from planner.solvers.gossip_rates.search.exact.interior_point import ConicProgram
from planner.solvers.gossip_rates.search.symmetric.orbit_cones import (
    ClassLmi,
    ClassResistances,
    EdgeClasses,
)

D_OPTIMAL_STEPS = 30
"""Multiplicative updates that give the starting point."""
D_OPTIMAL_COST, UNIFORM_COST = 0.45, 0.05
"""The costs of the two parts of the starting rates."""


@dataclass(frozen=True, slots=True)
class ReducedModel:
    """The reduced program, with the constraints whose duals form the certificate."""

    classes: EdgeClasses
    program: ConicProgram
    eigenvalue: ClassLmi
    resistance: ClassResistances | None
    """`None` for `fastest_mixing`, which does not limit the resistances."""


def reduced_model(view: NetworkView, classes: EdgeClasses) -> ReducedModel:
    """Return the reduced program of the view's objective, with a strictly feasible start."""
    rate = _starting_rates(classes)
    matrix = dense_laplacian(view.nodes, view.ends, classes.per_edge(rate))
    lambda_2 = float(np.linalg.eigvalsh(matrix)[1])

    if view.objective == "fastest_mixing":
        return _mixing_model(classes, rate, lambda_2)
    return _messages_model(classes, rate, lambda_2)


def _mixing_model(classes: EdgeClasses, rate: FloatArray, lambda_2: float) -> ReducedModel:
    """Return the program in (u, tau) that requires the algebraic connectivity lambda_2 >= 1.

    It starts from a multiple of `rate`, whose connectivity is the given `lambda_2`.
    """
    eigenvalue = ClassLmi(classes, slope=np.zeros(1), constant=-1.0)  # lambda_2 - 1 >= 0

    # The scaled rates have lambda_2 = 2. They cost scale / 2, so tau = scale is feasible.
    scale = 2 / lambda_2
    start = np.append(rate * scale, scale)
    return ReducedModel(classes, _min_cost_program(classes, [eigenvalue], start), eigenvalue, None)


def _messages_model(classes: EdgeClasses, rate: FloatArray, lambda_2: float) -> ReducedModel:
    """Return the program in (u, level, tau) that requires R <= level <= lambda_2.

    This says sqrt(lambda_2 / R) >= 1. The program serves two objectives: `gradient_rate` maximises
    that root, and `fewest_messages` minimises the total cost divided by it. It starts from a
    multiple of `rate`, whose connectivity is the given `lambda_2`.
    """
    potentials = classes.potentials(classes.inverse(rate))
    max_resistance = float(classes.resistances(potentials).max())

    # Multiplying the rates by `scale` gives R = level / 2 and lambda_2 = 2 level. They then cost
    # scale / 2, so tau = scale is feasible.
    scale = 2 * np.sqrt(max_resistance / lambda_2)
    level = np.sqrt(max_resistance * lambda_2)
    start = np.append(rate * scale, [level, scale])

    # `slope` has the coefficients of (level, tau).
    eigenvalue = ClassLmi(classes, slope=np.array([-1.0, 0.0]))  # lambda_2 - level >= 0
    resistance = ClassResistances(classes)  # R <= level
    program = _min_cost_program(classes, [eigenvalue, resistance], start)
    return ReducedModel(classes, program, eigenvalue, resistance)


def _min_cost_program(classes: EdgeClasses, cones: list[Cone], start: FloatArray) -> ConicProgram:
    """Return: minimise tau subject to `cones`, u >= 0 and cost @ u <= tau.

    The variables begin with the class rates u, and end with tau.
    """
    count = classes.count
    variable_count = len(start)
    non_negative = VariableBounds(
        np.arange(count), sign=1.0, limit=np.zeros(count), variable_count=variable_count
    )

    # The row says tau - cost @ u >= 0.
    budget_row = np.zeros((1, variable_count))
    budget_row[0, :count] = -classes.cost
    budget_row[0, -1] = 1.0
    budget = LinearRows(budget_row, np.zeros(1))

    objective = np.append(np.zeros(variable_count - 1), 1.0)
    return ConicProgram(objective, (*cones, non_negative, budget), start)


def _starting_rates(classes: EdgeClasses) -> FloatArray:
    """Return nearly D-optimal class rates of total cost 1/2, blended with uniform ones.

    D-optimal rates maximise the determinant of the Laplacian. Multiplying each rate by its edge's
    resistance over its cost raises this determinant (Silvey, Titterington and Torsney 1978). The
    uniform part keeps every rate away from zero.
    """
    uniform = np.full(classes.count, 1 / float(classes.cost.sum()))
    rate = uniform
    edge_cost = classes.cost / classes.size  # The cost of a class is that of all its edges.
    for _ in range(D_OPTIMAL_STEPS):
        # The resistance of an edge is the potential difference under a unit current across it.
        potentials = classes.potentials(classes.inverse(rate))
        rate = rate * classes.resistances(potentials) / edge_cost
        rate = rate / float(classes.cost @ rate)

    # Both `rate` and `uniform` cost 1.
    mixed: FloatArray = D_OPTIMAL_COST * rate + UNIFORM_COST * uniform
    return mixed
