"""Imports PuLP, and adapts its problems, variables and constraints to their use here.

Every model is a `Problem`, so this module is the first to import PuLP.

PuLP keeps a model in native code, and makes a new Python object whenever a variable or a constraint
(a row) is read from it. They are therefore identified by their attribute `id`, which numbers them
within one problem, and never by `id(...)` or `is`. An expression cannot mix the variables of two
problems, so a problem that is derived from another must be a `Subproblem`.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from decimal import Decimal
from numbers import Real
from types import ModuleType
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.solvers.engines import cp_model
from planner.solvers.engines.names import FOREIGN_VARIABLE, name_of

_DRIVER_MODULES = (
    "clarabel",
    "orloge",
    cp_model.MODULE,
    "ortools.math_opt.model_pb2",
    "ortools.math_opt.python.mathopt",
)
"""Only PuLP's own solver classes use these modules, which take most of the time of its import."""
_ROUNDING = 1e-9
"""The violation of a row or a bound that is taken for a rounding error."""


def _load_pulp() -> Any:
    """Import PuLP. A worker process never uses its solver classes, and skips their libraries."""
    skipped = []
    if cp_model.owns_process:
        skipped = [name for name in _DRIVER_MODULES if name not in sys.modules]

    sys.modules.update({name: ModuleType(name) for name in skipped})
    try:
        import pulp
    finally:
        for name in skipped:
            del sys.modules[name]
    return pulp


if TYPE_CHECKING:
    import pulp as pulp
else:
    pulp = _load_pulp()


class _Equation(pulp.LpAffineExpression):
    """The constraint `x == y`. It is true if both are the same variable, as `x in row` needs."""

    def __bool__(self) -> bool:
        return not any(self.values())


def _is_constant(value: object) -> bool:
    """Return whether a value is a number, including those of NumPy."""
    return isinstance(value, (int, float, Decimal, np.bool_, Real))


def _equation(variable: Any, other: object) -> Any:
    """Return the constraint `variable == other`."""
    expression = pulp.LpAffineExpression.from_variable(variable)
    if isinstance(other, pulp.LpVariable):
        return _Equation((expression == other)._expr)
    return expression.__eq__(other)


# PuLP 4 makes a plain `False` of `x == y` and of `x + y == np.int64(1)`, so that a user's model
# would be infeasible. Its own classes are changed, because its sums and lists return no subclass.
pulp.core.lp_affine_expression._is_numeric_scalar = _is_constant
pulp.LpVariable.__eq__ = _equation

_unchecked_add = pulp.LpAffineExpression._add_in_place
_unchecked_from_list = pulp.LpAffineExpression.from_list


def _add_in_place(expression: Any, other: Any, sign: int = 1) -> Any:
    """Add to an expression; raises `CapabilityError` for a variable of another problem."""
    if isinstance(other, pulp.LpVariable):
        # PuLP compares the problems of two expressions, but not that of a single variable.
        other = pulp.LpAffineExpression.from_variable(other)
    elif not isinstance(other, pulp.LpAffineExpression):
        return _unchecked_add(expression, other, sign)

    try:
        return _unchecked_add(expression, other, sign)
    except ValueError as error:
        raise CapabilityError(FOREIGN_VARIABLE) from error


def _add_term(expression: Any, key: Any, value: float) -> None:
    """Add the variable `key` with the coefficient `value`."""
    expression.addInPlace(weighted_sum([(key, value)]))


def _set_term(expression: Any, key: Any, value: float) -> None:
    """Give the variable `key` the coefficient `value`."""
    expression.addterm(key, value - expression[key])


def _from_list(pairs: Iterable[Any], constant: float = 0.0, name: str | None = None) -> Any:
    """Return the expression with these pairs of a variable and its coefficient, of one problem."""
    pairs = list(pairs)
    problems = {key._var.model_identity() for key, _ in pairs if isinstance(key, pulp.LpVariable)}
    if len(problems) > 1:
        raise CapabilityError(FOREIGN_VARIABLE)
    return _unchecked_from_list(pairs, constant, name)


def _from_dict(terms: Mapping[Any, float], constant: float = 0.0, name: str | None = None) -> Any:
    """Return the expression with these coefficients by variable, of one problem."""
    return _from_list(terms.items(), constant, name)


# PuLP 4 keeps only the number of a variable that joins an expression, so that one of another
# problem would silently become a different variable. These are all the ways in which one can join.
pulp.LpAffineExpression._add_in_place = _add_in_place
pulp.LpAffineExpression.addterm = _add_term
pulp.LpAffineExpression.__setitem__ = _set_term
pulp.LpAffineExpression.from_list = staticmethod(_from_list)
pulp.LpAffineExpression.from_dict = staticmethod(_from_dict)


class Variable(pulp.LpVariable):
    """A variable that keeps its problem alive; PuLP's own is unusable once that is collected."""

    def __init__(self, native: Any, problem: "Problem") -> None:
        self._var = native
        self._problem = problem


class _Objective(pulp.LpAffineExpression):
    """A problem's objective. PuLP returns a copy, whereas edits of this one reach the problem.

    Once the problem has been given another objective, this is an ordinary expression.
    """

    _expr: Any

    def __init__(self, native: Any, problem: "Problem") -> None:
        super().__init__(native)
        self._problem = problem
        self._number = problem.objectives_set

    def __copy__(self) -> Any:
        """Return an ordinary expression, whose edits do not reach the problem."""
        return self.copy()

    def is_objective_of(self, problem: "Problem") -> bool:
        """Return whether this is a problem's current objective."""
        return problem is self._problem and self._number == problem.objectives_set

    @contextmanager
    def _editing(self) -> Iterator[Any]:
        """Yield a plain expression to edit, and store the result here and in the problem."""
        if not self.is_objective_of(self._problem):
            yield pulp.LpAffineExpression(self._expr)
            return

        # The objective may have been edited through another reference since this one was read.
        native = self._problem.toRustModel()
        edited = pulp.LpAffineExpression(native.get_objective())
        yield edited

        self._problem.require_own(edited)
        native.set_objective(edited._expr)
        self._expr = edited._expr

    def _add_in_place(self, other: Any, sign: int = 1) -> Any:
        """Add to the objective, as `+=`, `-=`, `addInPlace`, `subInPlace` and `addterm` do."""
        with self._editing() as edited:
            edited._add_in_place(other, sign)
        return self

    def __setitem__(self, key: Any, value: float) -> None:
        with self._editing() as edited:
            edited[key] = value

    @property
    def constant(self) -> float:
        """The term without a variable."""
        return float(self._expr.constant)

    @constant.setter
    def constant(self, value: float) -> None:
        with self._editing() as edited:
            edited.constant = value


class Problem(pulp.LpProblem):
    """A PuLP problem with `Variable`s, and an objective that can be edited in place."""

    objectives_set = 0
    """How often the objective has been replaced."""

    @property
    def objective(self) -> Any:
        """The objective as an expression, or `None`."""
        native = self.toRustModel().get_objective()
        return None if native is None else _Objective(native, self)

    @objective.setter
    def objective(self, value: Any) -> None:
        self.require_own(value)
        pulp.LpProblem.objective.fset(self, value)

        # `problem.objective += x` also ends here, and replaces nothing.
        if not (isinstance(value, _Objective) and value.is_objective_of(self)):
            self.objectives_set += 1

    def require_own(self, expression: Any) -> None:
        """Raise `CapabilityError` if an expression has the variables of another problem."""
        native = self.toRustModel()
        if native.num_variables:  # Only the variables of one problem can be summed.
            pulp.lpSum([pulp.LpVariable(native.get_variable(0)), expression])

    def add_variable(self, *args: Any, **kwargs: Any) -> Variable:
        """Create a variable, with the arguments of PuLP's method."""
        return Variable(super().add_variable(*args, **kwargs)._var, self)

    def size(self) -> tuple[int, int]:
        """Return the numbers of variables and rows, which PuLP finds by listing them."""
        native = self.toRustModel()
        return native.num_variables, native.num_constraints

    def added_since(self, size: tuple[int, int]) -> list[Any]:
        """Return the variables and rows that the problem has gained since it had this `size`."""
        native = self.toRustModel()
        columns, rows = map(range, size, self.size())
        return [
            *(Variable(native.get_variable(column), self) for column in columns),
            *(pulp.LpConstraint(native.get_constraint(row)) for row in rows),
        ]


class Subproblem(Problem):
    """A problem with copies of some rows and variables of another, the *original*.

    `put_values` stores its solution in the variables of both.

    Parameters
    ----------
    original
        The problem whose name and sense the new one takes. It starts without rows or an objective.
    fixed
        Variables of the original with their values, which replace them in all copied expressions.
    """

    def __init__(self, original: Any, fixed: Sequence[tuple[Any, float]] = ()) -> None:
        super().__init__(original.name, original.sense)
        self.copied: dict[int, tuple[Any, Variable]] = {}
        """Each variable of the original and its copy, by the `id` of the former."""
        self._original = original  # Its variables are unusable once it has been collected.
        self._constants = {variable.id: float(value) for variable, value in fixed}

    def copy_variable(self, original: Any) -> Variable:
        """Return the copy of a variable of the original, which is created on first use."""
        key = original.id
        if key not in self.copied:
            copy = self.add_variable(original.name, cat=original.cat)
            copy.bounds(original.lowBound, original.upBound)
            self.copied[key] = original, copy
        return self.copied[key][1]

    def copy_expression(self, original: Any) -> Any:
        """Return an expression of the original, or a row's left side, in the copied variables."""
        return self._copy_terms(original._expr.items(), original.constant)

    def copy_rows(self, rows: Iterable[Any]) -> None:
        """Add rows of the original, except those that have no variable left and hold."""
        for row in rows:
            copy = self._copy_terms(row._constr.items(), row.constant)
            copy.sense = row.sense
            if len(copy) or not copy.valid(_ROUNDING):
                self.add(copy, name_of(row))

    def _copy_terms(self, native_terms: list[tuple[Any, float]], constant: float) -> Any:
        """Return the copy of an expression, given as pairs of a native variable and a factor."""
        terms = []
        for native, coefficient in native_terms:
            key = native.id()
            if key in self._constants:
                constant += coefficient * self._constants[key]
            else:
                terms.append((self.copy_variable(pulp.LpVariable(native)), coefficient))
        return weighted_sum(terms, constant)


class RowSubset:
    """Some rows of a problem, on that problem's own variables and without its objective.

    It can be read like a problem. To solve it, make one of it with `substituted`.
    """

    objective = None

    def __init__(self, problem: Any, rows: Iterable[Any]) -> None:
        self.name = problem.name
        self.sense = problem.sense
        self.exported_variables = problem.exported_variables
        self._rows = list(rows)

    def constraints(self) -> list[Any]:
        """Return the rows."""
        return self._rows


def substituted(problem: Any, fixed: Sequence[tuple[Any, float]] = ()) -> Subproblem:
    """Return a copy of a problem with constants in place of the `fixed` variables.

    Those variables get their values at once, and the others when the copy is solved.
    """
    constants = []
    out_of_bounds = []
    for variable, value in fixed:
        variable.varValue = value
        if variable.valid(_ROUNDING):
            constants.append((variable, value))
        else:
            out_of_bounds.append((variable, value))

    copy = Subproblem(problem, constants)
    copy.copy_rows(problem.constraints())
    # A value outside its bounds is left to the solver, which then reports the infeasibility.
    for variable, value in out_of_bounds:
        copy.add(copy.copy_variable(variable) == value)

    # Solvers need a variable, even if all of the problem's are fixed.
    objective = 0 if problem.objective is None else copy.copy_expression(problem.objective)
    copy.setObjective(objective + copy.add_variable("no_variable", 0, 0))
    return copy


def weighted_sum(terms: Iterable[tuple[Any, float]], constant: float = 0.0) -> Any:
    """Return the expression with these pairs of a variable and its coefficient."""
    # Our builders pass the variables of one problem, so large models are spared the check.
    return _unchecked_from_list(terms, constant)
