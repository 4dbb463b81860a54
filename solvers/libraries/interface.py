"""The operations on a solver model that differ between the modelling libraries.

A *row* is a constraint of a model. `Any` stands for a library's own model, row or expression.

Solvers apply absolute tolerances to a scaled program, which may hide a violation of a row with
small terms or a large constant. So `violation` checks a row in the units in which it is written,
with a tolerance that does not change if the row is multiplied by a factor.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from typing import Any, NamedTuple

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.engines.outcome import OnSolution, Outcome
from planner.solvers.run import Run

UNLABELLED = "added"
"""The label of an added row that has none."""

Assignment = list[tuple[Any, Any]]
"""Some variables of a model, each with a value."""
Solve = Callable[..., Outcome]
"""Calls a solver, as `solve(model, run, report=None, hint=None)`."""


class Snapshot(NamedTuple):
    """The parts of a model, as values that are equal until the parts change."""

    objective: object
    rows: list[object]
    domains: dict[int, object]
    """The values that each variable may take, by its index."""
    has_ordered_sets: bool = False

    def extends(self, earlier: "Snapshot") -> bool:
        """Return whether the model differs from an `earlier` one only by new rows and variables."""
        return (
            self.objective == earlier.objective
            and self.has_ordered_sets == earlier.has_ordered_sets
            and self.rows[: len(earlier.rows)] == earlier.rows
            and self.domains.items() >= earlier.domains.items()
        )


class ModellingLibrary(ABC):
    """What every library provides."""

    has_integer_rows = False
    """Whether it takes only integer coefficients and limits."""
    may_replace_model = True
    """Whether another model can share the variables of the one that was built."""
    has_interior_solutions = False
    """Whether its solvers stop just short of the optimum, where no dual value is quite zero."""

    @abstractmethod
    def snapshot(self, model: Any) -> Snapshot:
        """Return the present state of a model, which shows later whether a user has changed it."""

    @abstractmethod
    def is_integer(self, model: Any) -> bool:
        """Return whether a model has integer variables."""

    @abstractmethod
    def rows(self, model: Any) -> list[Any]:
        """Return the rows that may have dual values and rounding errors; CP-SAT has none."""

    def rows_since(self, earlier: Snapshot, model: Any) -> list[Any]:
        """Return the rows that follow those of a snapshot, for `unmet_rows`."""
        return self.rows(model)[len(earlier.rows) :]

    def as_listed(self, model: Any, row: Any) -> Any:
        """Return a row from `add_row` in the form of `rows_since`."""
        return row

    def row_key(self, row: Any) -> int:
        """Return a number that identifies a row within its model; the libraries overload `==`."""
        return id(row)

    @abstractmethod
    def label(self, row: Any) -> str | None:
        """Return the name of a row, if it has one."""

    @abstractmethod
    def weighted_sum(self, entries: Any, chosen: IntArray, factors: FloatArray) -> Any:
        """Return the expression sum_i factors[i] * entries[chosen[i]]."""

    @abstractmethod
    def as_row(self, constraint: Any) -> Any:
        """Return a row that a model accepts, also for a truth value such as `sum([]) <= 1`."""

    @abstractmethod
    def has_variables(self, row: Any) -> bool:
        """Return whether a user's constraint, which is no truth value, depends on the solution."""

    def claim_variables(self, model: Any) -> None:  # noqa: B027  Most libraries need nothing.
        """Record that the variables belong to a model that has just been built."""

    @abstractmethod
    def require_own_variables(self, row: Any, model: Any, built: Any) -> None:
        """Raise `CapabilityError` if a row has a variable of another formulation.

        `built` is the model that has claimed the variables, which `model` may have replaced.
        """

    @abstractmethod
    def add_row(self, model: Any, row: Any, label: str) -> tuple[Any, Any]:
        """Return the model with a row from `as_row`, and that row as the model holds it."""

    @abstractmethod
    def without_rows(self, model: Any, rows: Sequence[Any]) -> Any:
        """Return a copy of a model without some rows, and if possible without its objective."""

    @abstractmethod
    def solve(
        self, backend: str, model: Any, run: Run, report: OnSolution | None, hint: FloatArray | None
    ) -> Outcome:
        """Solve a model. `report` gets each better solution; `hint` has a value per variable."""

    def solve_copy(self, solve: Solve, copy: Any, run: Run) -> Outcome:
        """Solve a model from `without_rows`."""
        return solve(copy, run)

    @abstractmethod
    def read_values(self, model: Any, solution: Any) -> FloatArray:
        """Return the values of all variables, given the argument of `Formulation.plan`."""

    def store_values(self, model: Any, values: FloatArray) -> None:  # noqa: B027
        """Put a solution into the variables, if a decoder may read and change it there."""

    def keeps_rows_after_decoding(self, model: Any, values: FloatArray) -> bool:
        """Return whether the variables still meet all rows, if a decoder has changed `values`."""
        return True

    def clear_values(self, model: Any) -> None:  # noqa: B027
        """Remove the solution that the variables hold."""

    def violation(self, row: Any) -> float:
        """Return by how much the variables' values violate a row; 0 within the tolerance."""
        return 0.0

    @abstractmethod
    def unmet_rows(self, rows: Sequence[Any], values: Assignment) -> list[Any]:
        """Return the rows that arithmetic does not show to hold for the `values` of some variables.

        These include the rows with any other variable. PuLP and CVXPY variables keep the values.
        """

    def duals(self, model: Any, outcome: Outcome) -> Iterator[tuple[Any, Any]]:
        """Yield each priced row, and the change in the model's objective per unit of its slack."""
        return iter(())

    def reduced_costs(self, model: Any, outcome: Outcome) -> Mapping[int, float]:
        """Return the reduced costs of a linear program's variables, by their `id`."""
        return {}


class IntegerLibrary(ModellingLibrary):
    """A library for integer programs, in which a plan can be fitted to added rows."""

    @abstractmethod
    def objective_sign(self, model: Any) -> float:
        """Return 1 for a minimisation and -1 for a maximisation."""

    @abstractmethod
    def value_in(self, outcome: Outcome, variable: Any) -> int:
        """Return an integer variable's value in the outcome of the last solve."""

    @abstractmethod
    def solve_with_fixed(self, solve: Solve, model: Any, fixed: Assignment, run: Run) -> Outcome:
        """Solve a model with some variables fixed; the outcome has the values of all."""

    @abstractmethod
    def maximising(self, model: Any, terms: Assignment, dropped: Set[str]) -> Any:
        """Return a copy that maximises a weighted sum of variables, without the rows so named."""
