"""A solver model as `planner.formulate` hands it out, and how a problem declares one.

Nothing here imports a solver. Each problem's `formulation.py` calls the builder of its own method.
"""

import math
import pkgutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate, Plan
from planner.solvers.engines.solutions import cpsat_values, cvxpy_values, pulp_values
from planner.solvers.method import Method

Library = Literal["pulp", "cvxpy", "cpsat"]
Accuracy = Literal["exact", "restriction", "relaxation", "approximation"]

MOST_VARIABLES = 200_000
"""Size up to which a PuLP model is built."""

FORMULATION = "formulation"
"""The name of the method that solves a formulation."""
BACKENDS = {"pulp": ("highs", "cbc"), "cvxpy": ("clarabel", "scs"), "cpsat": ("cpsat",)}
"""The solvers of each library's models, the default first."""

_READERS = {"pulp": pulp_values, "cvxpy": cvxpy_values, "cpsat": cpsat_values}


@dataclass(slots=True, kw_only=True, eq=False)  # Not frozen, for PuLP's `model += constraint`.
class Formulation:
    """A solver model of an instance, to be extended, solved, and turned back into a plan."""

    library: Library
    model: Any = field(repr=False)
    """A `pulp.LpProblem`, a `cvxpy.Problem` or a `cp_model.CpModel`."""
    variables: Mapping[str, Any] = field(repr=False)
    """By name: a variable or linear expression, or a dict of them by the instance's names."""
    objective: str
    """Name of the objective, as in a result."""
    unit: str
    """Unit of the objective, as in a result."""
    scale: float = 1.0
    """The model's objective times `scale` is in `unit`. Solvers work best with values near one."""
    accuracy: Accuracy = "exact"
    """`exact`: the model's optimum is the instance's. `restriction`: it covers only some plans.
    `relaxation`: its plans may violate a limit. `approximation`: its objective is an estimate.
    A model that is built around a plan is exact only for that plan's outer choices, and one
    with a `bound_scope` only within it."""
    scope: str
    """Which plans the model covers, and what it leaves out."""
    bound_scope: str | None = None
    """The class of plans, as in a result, that the model covers in full if it omits others."""
    decode: Callable[[FloatArray], Plan] = field(repr=False)
    """Makes the plan from the values of all variables; call `plan` instead."""

    def plan(self, solution: Any = None) -> Plan:
        """Return a solution of the model as a plan for `evaluate`.

        Parameters
        ----------
        solution
            `None` for the values that a solver left in the variables (PuLP, CVXPY), the `CpSolver`
            after its search (CP-SAT), or values by variable name, as in a solver's solution file.
            Variables that such a mapping omits are zero.

        Raises
        ------
        InputError
            If there are no values, or they are not a solution of the model.

        """
        return self.decode(_READERS[self.library](self.model, solution))

    def __repr__(self) -> str:
        """Return the library, the objective, the names of the variables and the scope."""
        sizes = [
            f"{name}[{len(family)}]" if isinstance(family, Mapping) else name
            for name, family in self.variables.items()
        ]
        return (
            f"Formulation ({self.library}, {self.accuracy})\n"
            f"  objective  {self.objective} [{self.unit}] = {self.scale:.6g} x the model's\n"
            f"  variables  {', '.join(sizes)}\n"
            f"  scope      {self.scope}"
        ) + (
            f'\n  bounds     valid only for the plans "{self.bound_scope}"'
            if self.bound_scope
            else ""
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Builder:
    """How one formulation of a problem is made; `Problem.formulations` names it."""

    build: Callable[..., Formulation]
    """`(instance, **options)`; the keyword-only parameters are the options."""
    refuses: Callable[[Any], str | None] = lambda instance: None
    """Returns quickly why there is no such model of an instance, or `None`."""
    needs_plan: Callable[[Any], bool] = lambda instance: False
    """Whether the model takes outer choices from a plan, which `build` gets after the instance."""
    certificate: Callable[[Any], Certificate | None] = lambda instance: None
    """Returns a bound on all plans of an instance, of which the model is a restriction."""


def formulation_method(builders: Mapping[str, str]) -> Method:
    """Declare the method that solves the models of `Problem.formulations`."""

    def refuses(instance: Any) -> str | None:
        refusals = []
        for entry in builders.values():
            if (refusal := pkgutil.resolve_name(entry).refuses(instance)) is None:
                return None
            refusals.append(refusal)
        return str(refusals[0])

    return Method(
        name=FORMULATION,
        proves="bounded",
        summary="Solver model: the program of `planner.formulate`, on a general-purpose solver.",
        entry="planner.api.formulate:solve_formulation",
        isolated=True,
        refuses=refuses,
        options={
            "kind": f"the model: {' or '.join(builders)}",
            "backend": "highs (default) or cbc for PuLP, clarabel (default) or scs for CVXPY",
        },
        backends=tuple(name for names in BACKENDS.values() for name in names),
    )


def too_large(variables: float, advice: str = "use a smaller instance") -> str | None:
    """Return why a PuLP model of so many variables is not built, or `None`."""
    if variables <= MOST_VARIABLES:
        return None
    return (
        f"it would have about {math.ceil(variables):,} variables, more than the limit of "
        f"{MOST_VARIABLES:,}; {advice}"
    )
