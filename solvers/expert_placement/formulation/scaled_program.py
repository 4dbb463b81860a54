"""One interface to CP-SAT and PuLP for the load-balancing ILP, with scaled coefficients.

The program balances the loads of GPUs that hold replicas of experts, and a replica takes 1 / r of
the load of an expert with r replicas. CP-SAT needs integer coefficients, so its loads are
multiplied by the least common multiple of all possible r. Programs that cannot be made integral go
to HiGHS through PuLP. They are scaled so that the largest lower bound on a peak load is 1,000.

A layer's peak load is that of its busiest GPU. The cost of a placement is the sum of these peaks,
plus `view.move_price` for each move, which copies an expert to a GPU that does not hold it yet.
"""

import math
from collections import Counter
from collections.abc import Iterable
from fractions import Fraction
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome

SCALED_BOUND = 1e3
"""Value of the largest lower bound on a peak in a PuLP model."""
MAX_SCALED_LOAD = 1e13
"""Limit on the scaled total load of a CP-SAT model, well within the exact integers of a float."""


class ScaledProgram:
    """A solver model whose objective is the cost of a placement times `scale`.

    Parameters
    ----------
    view
        The instance as arrays.
    largest_bound
        The largest lower bound on the peak load of a layer, in tokens.
    is_integral
        Whether to build a CP-SAT model, or else a PuLP model.

    Attributes
    ----------
    model
        The model of the solver's library.
    sum
        That library's function for summing a list of expressions.
    """

    def __init__(self, view: View, largest_bound: float, *, is_integral: bool) -> None:
        self.is_integral = is_integral
        self._variables = 0
        self._rows = Counter[str]()

        self.scale: float = _integer_scale(view)
        if is_integral:
            from planner.solvers.engines.cp_model import load_cp_model

            self.model = load_cp_model().CpModel()
            self.sum = load_cp_model().LinearExpr.sum
        else:
            from planner.solvers.engines.pulp_model import Problem, pulp

            self.model = Problem("packing")
            self.sum = pulp.lpSum
            self.scale = SCALED_BOUND / (largest_bound or 1.0)

    def scaled(self, value: float) -> float:
        """Return a value times `scale`, such as a cost or a replica's share 1 / r."""
        return round(value * self.scale) if self.is_integral else float(value * self.scale)

    def coefficients(self, values: FloatArray) -> list[float]:
        """Return unscaled values in the number type of the solver."""
        return list((values.astype(np.int64) if self.is_integral else values).tolist())

    def dot(self, weights: list[float], terms: list[Any]) -> Any:
        """Return the weighted sum of expressions, or of distinct variables."""
        if not self.is_integral:
            from planner.solvers.engines.pulp_model import Variable, weighted_sum

            if isinstance(terms[0], Variable):  # This saves an expression for each term.
                return weighted_sum(zip(terms, weights, strict=True))
        return self.sum([weight * term for weight, term in zip(weights, terms, strict=True)])

    def variable(self, upper_bound: float, kind: str = "Integer") -> Any:
        """Return a new variable from 0 to `upper_bound`.

        `kind` is PuLP's category, such as `Continuous`. CP-SAT ignores it, having only integers.
        """
        self._variables += 1
        if self.is_integral:
            return self.model.new_int_var(0, int(upper_bound), "")
        return self.model.add_variable(f"v{self._variables}", 0, upper_bound, kind)

    def add(self, family: str, constraint: Any) -> None:
        """Add a constraint (a row), named after its family of constraints and its number there."""
        name = f"{family}_{self._rows[family]}"
        self._rows[family] += 1
        if self.is_integral:
            self.model.add(constraint).with_name(name)
        else:
            self.model.add(constraint, name)

    def minimise(self, objective: Any) -> None:
        """Set the objective."""
        if self.is_integral:
            self.model.minimize(objective)
        else:
            self.model.setObjective(objective)

    def row_names(self, families: Iterable[str]) -> set[str]:
        """Return the names of all rows of some families."""
        return {f"{family}_{row}" for family in families for row in range(self._rows[family])}

    def solve(self, run: Run) -> Outcome:
        """Solve the model with CP-SAT or HiGHS."""
        if self.is_integral:
            from planner.solvers.engines.cpsat import solve_cpsat

            return solve_cpsat(self.model, run=run)

        from planner.solvers.engines.pulp_engine import solve_pulp

        return solve_pulp(self.model, run=run)


def has_integer_loads(view: View, layers: list[int]) -> bool:
    """Return whether the program of some layers has integer coefficients, as CP-SAT requires."""
    # The scale covers neither the arbitrary shares of `split: uneven` nor the speeds of the GPUs.
    if view.fields.split == "uneven" or (view.speed != 1).any():
        return False

    # The experts' loads in each recorded step (batch), as [steps, layers, experts].
    loads = step_weights(view, view.profile.step_count)[:, layers]
    if (loads != np.rint(loads)).any():
        return False

    # The total load plus the price of a move must stay below the limit after scaling.
    return _integer_scale(view) < MAX_SCALED_LOAD / max(float(loads.sum()) + view.move_price, 1.0)


def _integer_scale(view: View) -> int:
    """Return the factor that makes integers of the replicas' shares and of the price of a move."""
    price_denominator = Fraction(str(view.move_price)).denominator
    scale = math.lcm(*range(1, max_replicas(view) + 1), price_denominator)

    # A `planning_rule` is a serving engine's rule for the replica to which each GPU sends its
    # tokens. Each GPU sends an equal part, so the shares are then multiples of 1 / GPUs.
    return scale * view.gpus if view.planning_rule else scale
