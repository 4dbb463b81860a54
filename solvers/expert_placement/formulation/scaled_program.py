"""One interface to CP-SAT and PuLP for `load_ilp`: scaled coefficients, and numbered rows.

CP-SAT needs integer coefficients, so loads are multiplied by lcm(1..r) for up to r replicas.
HiGHS solves all other programs, in which the largest lower bound on a peak is scaled to 1,000.
"""

import math
from collections import Counter
from collections.abc import Iterable
from fractions import Fraction
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.peaks import step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome


class ScaledProgram:
    """A CP-SAT model if `is_integral`, or else a PuLP model; its objective is a cost x `scale`."""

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
            import pulp

            self.model = pulp.LpProblem("packing")
            self.sum = pulp.lpSum
            self.scale = 1e3 / (largest_bound or 1.0)

    def scaled(self, value: float) -> float:
        """Return a cost or a share in the units of the program."""
        return round(value * self.scale) if self.is_integral else float(value * self.scale)

    def coefficients(self, values: FloatArray) -> list[float]:
        """Return unscaled values in the number type of the solver."""
        return list((values.astype(np.int64) if self.is_integral else values).tolist())

    def variable(self, upper_bound: float, kind: str = "Integer") -> Any:
        """Return a new variable from 0 to `upper_bound`; in CP-SAT every kind is an integer."""
        self._variables += 1
        if self.is_integral:
            return self.model.new_int_var(0, int(upper_bound), "")
        return self.model.add_variable(f"v{self._variables}", 0, upper_bound, kind)

    def add(self, family: str, constraint: Any) -> None:
        """Add a row, named after its family and its number within it."""
        name = f"{family}_{self._rows[family]}"
        self._rows[family] += 1
        if self.is_integral:
            self.model.add(constraint).with_name(name)
        else:
            self.model.add(constraint, name)

    def minimise(self, objective: Any) -> None:
        """Set the objective."""
        (self.model.minimize if self.is_integral else self.model.setObjective)(objective)

    def row_names(self, families: Iterable[str]) -> set[str]:
        """Return the names of all rows of some families."""
        return {f"{family}_{row}" for family in families for row in range(self._rows[family])}

    def solve(self, run: Run) -> Outcome:
        """Return what CP-SAT or HiGHS finds."""
        if self.is_integral:
            from planner.solvers.engines.cpsat import solve_cpsat

            return solve_cpsat(self.model, run=run)
        from planner.solvers.engines.pulp_engine import solve_pulp

        return solve_pulp(self.model, run=run)


def has_integer_loads(view: View, layers: list[int]) -> bool:
    """Return whether the program of some layers has integer coefficients, as CP-SAT requires."""
    numbers = step_weights(view, view.profile.step_count)[:, layers]
    return (
        view.fields.split != "uneven"
        and bool((view.speed == 1).all() and (numbers == np.rint(numbers)).all())
        and _integer_scale(view) < 1e13 / max(float(numbers.sum()) + view.price, 1.0)
    )


def _integer_scale(view: View) -> int:
    """Return the factor that makes integers of the price, and of shares of integer loads."""
    scale = math.lcm(*range(1, max_replicas(view) + 1), Fraction(str(view.price)).denominator)
    return scale * view.gpus if view.planning_rule else scale
