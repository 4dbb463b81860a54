"""A solver model as `planner.formulate` hands it out, and how a problem declares one.

A `Formulation` wraps a PuLP, CVXPY or CP-SAT model of an instance. Users may add constraints (rows)
to it, solve it, and decode the solution into a plan. Its variables and constraints come in
*families*: dicts with one member per link, stage or other entity, keyed by the instance's names.

Some models cover only a part of their problem. A model that is *built around a plan* copies some
decisions from that plan, such as its parallelism degrees, and optimises only the rest. The copied
decisions are the plan's *outer choices*. Other models cover one named class of plans, their
`bound_scope`, and their bounds are valid only for that class.

Each problem declares a `Builder` for each of its models, and `formulation_method` offers them as a
solution method. Nothing here imports a solver.
"""

import math
import pkgutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any, Literal, NamedTuple, Protocol

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import PlanWarning
from planner.models.base.keyed import keyed
from planner.solvers.engines.outcome import Outcome
from planner.solvers.engines.versions import LINEAR_BACKENDS
from planner.solvers.formulation_start import Agreement, Fit
from planner.solvers.libraries import library_named
from planner.solvers.libraries.interface import Assignment, ModellingLibrary, Solve
from planner.solvers.method import Method
from planner.solvers.run import Run

Library = Literal["pulp", "cvxpy", "cpsat"]
Accuracy = Literal["exact", "restriction", "relaxation", "approximation"]
Change = Literal["constraints", "objective"] | None
"""What a user has changed in a model. `objective` includes the case that both were changed."""

MOST_VARIABLES = 200_000
"""The largest number of variables for which a PuLP model is built."""

FORMULATION = "formulation"
"""The name of the method that solves a formulation."""
EXTENDED = "extended"
"""The key in `provenance.options` that marks the result of a changed model."""
ADDED = "the added constraints"
"""Names the plans for which a changed model's bound is valid: those that satisfy the user's rows.

If the model has a `bound_scope` as well, a result says "<bound_scope> and the added constraints".
"""
BACKENDS = {"pulp": LINEAR_BACKENDS, "cvxpy": ("clarabel", "scs"), "cpsat": ("cpsat", "ortools")}
"""The solvers of each library's models, the default first."""
BUILT_IN = "newton"
"""The name of a model's `BuiltInSolver`."""


class Limit(NamedTuple):
    """Converts the dual values of a family of rows to shadow prices per unit of a user's limit."""

    unit: str
    """The unit of the limit, such as that of a link's rate."""
    slack: Callable[[Any], float]
    """Maps a row's key to the slack that one more `unit` gives it, at the current solution."""
    markers: Mapping[Any, tuple[Any, Any]] = MappingProxyType({})
    """A pair (marker, derivative) by key, for limits that may also enter the user's own rows.

    For example, users may constrain a link's time t = load / rate, where `rate` is the limit. The
    part of its price that comes from their rows and objective follows from the chain rule:

        d objective / d rate = (d objective / d t) (d t / d rate).

    The second factor is `derivative`. The first is the reduced cost of the marker, a PuLP variable
    that is fixed at zero and added to the expression that users get for t."""


class BuiltInSolver(Protocol):
    """A problem's own solver for its model, which is the default if it accepts the changes."""

    def accepts(self, model: Any) -> bool:
        """Return whether the model has its own objective, and only linear added rows."""

    def solve(self, model: Any, run: Run) -> Outcome:
        """Solve an accepted model, and leave the solution and the duals in it."""


@dataclass(slots=True, kw_only=True, eq=False)  # Not frozen, for PuLP's `model += constraint`.
class Formulation:
    """A solver model of an instance, to be extended, solved, and turned back into a plan."""

    library: Library
    model: Any = field(repr=False)
    """A `pulp.LpProblem`, a `cvxpy.Problem` or a `cp_model.CpModel`."""
    variables: Mapping[str, Any] = field(repr=False)
    """By name: a variable or linear expression, or a dict of them by the instance's names."""
    constraints: dict[str, Any] = field(default_factory=dict)
    """By name: a dict of the main rows, or of those from `add`, keyed like the variables."""
    quantities: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """By name: the expression of each entry of a quantity that `constraints` can limit."""
    data: Mapping[str, Any] = field(default_factory=dict)
    """By name: a dict of constants that constraints may need, such as each candidate's route."""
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
    backends: tuple[str, ...] | None = None
    """The library's solvers that can hold the model, the default first; `None` for all."""
    agreement: Callable[[Any], Agreement] | None = None
    """Returns the `Agreement` with a given plan; `None` if the model cannot start from a plan."""
    tie_break: Callable[[], Any] | None = field(default=None, repr=False)
    """Returns what a PuLP model minimises among its best plans within `constraints`."""
    limits: Mapping[str, Limit] = field(default_factory=dict)
    """The units of the shadow prices, by name of the constraints."""
    warnings: Callable[[float | None], tuple[PlanWarning, ...]] = lambda value: ()
    """Given the model's objective value, warns of plans outside the model that may be better."""
    _fixed_choices: Callable[[Any], PlanWarning | None] = lambda plan: None
    """Warns if choices made in building the model, such as routes, may not suit the added rows.

    Its argument is the plan of the changed model, or `None` if there is none."""
    _assignment: Callable[[Any], Assignment] = lambda plan: []
    """Returns a plan's values of the variables that users constrain, as far as it has them."""
    _fit: Fit | None = None
    """Finds the first solution of an integer model, from a plan that may violate added rows."""
    _solve_partial: Callable[[Solve, Any, Run], Outcome] | None = None
    """Completes and solves a `model` that has only the user's rows, with the given solver."""
    _built_in: BuiltInSolver | None = None
    _scs_options: Mapping[str, Any] | None = None
    """Settings with which SCS is tried first, before its defaults."""
    _is_too_large_to_search: bool = False
    """Whether branch and bound gains so rarely over a start that it needs a user's time limit."""

    def __post_init__(self) -> None:
        """Wrap the families in `Keyed` dicts, whose error for a wrong key shows the right ones."""
        self.variables = keyed(self.variables)
        self.data = keyed(self.data)
        self.constraints = keyed(self.constraints)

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
        return self.decode(self._library.read_values(self.model, solution))

    @property
    def _library(self) -> ModellingLibrary:
        return library_named(self.library)

    def _add_row(self, row: Any, label: str) -> Any:
        """Add a row of the library, and return it as the model holds it."""
        self.model, row = self._library.add_row(self.model, row, label)
        return row

    def __repr__(self) -> str:
        """Return the library, the objective, the scope, and each family with its first key."""
        rows = [("objective", f"{self.objective} [{self.unit}] = {self.scale:.6g} x the model's")]
        for section in ("variables", "constraints", "data"):
            for name, family in getattr(self, section).items():
                rows.append((section, _family_summary(name, family)))

        rows.append(("scope", self.scope))
        if self.bound_scope:
            rows.append(("bounds", f'valid only for the plans "{self.bound_scope}"'))

        lines = (f"  {label:<12} {text}" for label, text in rows)
        return "\n".join([f"Formulation ({self.library}, {self.accuracy})", *lines])


def is_integer(formulation: Formulation) -> bool:
    """Return whether a model has integer variables, or gets them when it is completed."""
    if formulation._solve_partial is not None:
        return True
    return formulation._library.is_integer(formulation.model)


def _family_summary(name: str, family: Any) -> str:
    """Return the name, followed by the size and the first key if the family is a dict."""
    if not isinstance(family, Mapping):
        return name
    if not family:
        return f"{name}: none"
    return f"{name}: {len(family):,}, such as {next(iter(family))!r}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Builder:
    """How one formulation of a problem is made; `Problem.formulations` names it."""

    build: Callable[..., Formulation]
    """`(instance, **options)`; the keyword-only parameters are the options."""
    refuses: Callable[[Any], str | None] = lambda instance: None
    """Returns quickly why there is no such model of an instance, or `None`."""
    refuses_file: Callable[[Any], str | None] = lambda instance: None
    """Returns why the model, although it exists, is of no use to another solver, or `None`."""
    needs_plan: Callable[[Any], bool] = lambda instance: False
    """Whether the model fixes some decisions to those of a plan, `build`'s second argument."""
    takes_plan: Literal["start", "mode", "fallback"] | None = None
    """The use of an optional plan; see `planner.api.formulate`."""
    in_its_mode: Callable[[Any], Any] = lambda instance: instance
    """Returns the instance with only the kind of plan that this model has."""
    is_in_its_mode: Callable[[Any], bool] = lambda plan: True
    """Whether a plan is of that kind."""
    unpruned: Callable[[Any], Any] = lambda instance: instance
    """Returns the instance from which the model is built, with more candidates than usual.

    The problem's own search leaves out some candidates, such as detours, which a user's added
    constraint may make necessary."""
    compact: Callable[[Any], Formulation | None] = lambda instance: None
    """Returns a smaller model of the same plans, if any, which takes only `constraints`."""
    wider: Callable[[Any], Formulation | None] = lambda instance: None
    """Returns a model with further plans, which the instance's `constraints` may need, if any."""
    certificate: Callable[[Any], Certificate | None] = lambda instance: None
    """Returns a bound on all plans of an instance, for a model that covers only some of them."""
    omits: Callable[[Any, Any], str | None] = lambda instance, plan: None
    """Returns a warning for an exported file, if the model cannot express the plan's kind."""


def formulation_method(builders: Mapping[str, str]) -> Method:
    """Declare the method that solves a problem's formulations with a general-purpose solver.

    `builders` maps the name of each kind of model to the `module:name` of its `Builder`.
    """

    def refuses(instance: Any) -> str | None:
        """Return `None` if any builder accepts the instance, and else the first one's reason."""
        refusals = []
        for entry in builders.values():
            refusal = pkgutil.resolve_name(entry).refuses(instance)
            if refusal is None:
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
            "backend": "highs (default), cbc or ortools for PuLP; "
            "clarabel (default) or scs for CVXPY",
        },
        backends=(*BACKENDS["pulp"], *BACKENDS["cvxpy"], "cpsat"),
    )


def too_large(variables: float, advice: str = "use a smaller instance") -> str | None:
    """Return why a PuLP model of so many variables is not built, or `None`."""
    if variables <= MOST_VARIABLES:
        return None
    return (
        f"it would have about {math.ceil(variables):,} variables, more than the limit of "
        f"{MOST_VARIABLES:,}; {advice}"
    )
