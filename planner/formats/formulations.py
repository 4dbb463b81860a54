"""Finds the formulation of an instance, for `formulate` and for the exports `mps` and `lp`.

A *formulation* is a mathematical program for a problem, which a *builder* creates from an instance.
For export, the linear formulation is turned into a minimisation without a constant term. Solvers
have absolute tolerances, so a MILP with a tiny objective gets a warning, and an LP with tiny costs
is rescaled.
"""

import logging
import math
import pkgutil
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from planner.catalog import get, problems
from planner.formats.format import Target
from planner.formats.options import Options
from planner.loading.words import suggest
from planner.models.base.errors import CapabilityError, refuse
from planner.models.constraints.compilation import rules_of

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result
    from planner.solvers.engines.linear import Linear
    from planner.solvers.formulation import Builder, Formulation

INPUT_ERRORS = {
    "formulation-unknown": (
        "The problem has no formulation of this name.",
        '`formulate(instance, "quadratic")`',
        "Use one of the names in the message.",
    ),
}

# The problems with a linear model. `problem.linear` is the name that this formulation would have.
PROBLEMS = tuple(problem.name for problem in problems() if problem.linear in problem.formulations)
OPTIONS = {"scale": "factor on the objective, such as 1e6 for microseconds (default 1)"}

_SMALL_FOR_MILP = 1e-2
"""Objective below which HiGHS's absolute gap, 1e-6, is coarser than its relative gap, 1e-4."""
_SMALL_FOR_LP = 1e-4
"""Cost below which reduced costs come near the usual dual tolerance, 1e-7."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class NamedProgram:
    """A minimisation as a file holds it. No row has two different finite limits."""

    name: str
    arrays: "Linear"
    """The objective is in the result's unit, and has no offset."""
    columns: list[str]
    rows: list[str]
    comments: list[str]


def builder_of(instance: "Instance", kind: str | None) -> "Builder":
    """Return the builder of this name, or the first that supports the instance.

    Raises `InputError` (`formulation-unknown`) and `CapabilityError`.
    """
    builder_paths = get(instance.problem).formulations  # As `module:name`, by formulation.
    if not builder_paths:
        others = ", ".join(problem.name for problem in problems() if problem.formulations)
        raise CapabilityError(
            f"`{instance.problem}` has no formulation to hand out. Problems that do: {others}."
        )
    if kind is not None and str(kind) not in builder_paths:
        message = f"`{instance.problem}` has no formulation `{kind}`"
        fix = suggest(str(kind), list(builder_paths), "formulations")
        raise refuse("formulation-unknown", message, fix, path="kind")

    candidates = list(builder_paths) if kind is None else [kind]
    refusals = []
    for name in candidates:
        builder: Builder = pkgutil.resolve_name(builder_paths[name])
        refusal = builder.refuses(instance)
        if refusal is None:
            return builder
        refusals.append(f"the formulation `{name}` does not support this instance: {refusal}")
    raise CapabilityError("\n".join(refusals))


def built_with_rules(
    builder: "Builder", instance: "Instance", *plan: Any, **options: Any
) -> "Formulation":
    """Build the model of an instance, with the rows of its `constraints`."""
    from planner.solvers.rule_rows import add_rules

    formulation = builder.build(instance, *plan, **options)
    add_rules(formulation, rules_of(instance, get(instance.problem).model.quantities, *plan))
    return formulation


def target(name: str) -> Target:
    """Return the solvers that have been tested with the export `lp` or `mps`."""
    return Target(
        program="MILP solvers",
        loaded_in=("highspy 1.16.1",),
        test=f"test_linear_models.py::test_highs_and_cbc_solve_the_{name}_file",
        note="HiGHS and CBC solve it to the planner's optimum; no commercial solver was tried.",
    )


def needs_result(instance: "Instance") -> bool:
    """Return whether the linear model of an instance fixes some decisions to those of a plan."""
    return instance.problem in PROBLEMS and _file_builder(instance).needs_plan(instance)


def _file_builder(instance: "Instance") -> "Builder":
    """Return the builder of the linear model; raises `CapabilityError` if no file can hold it."""
    builder = builder_of(instance, get(instance.problem).linear)
    if refusal := builder.refuses_file(instance):
        raise CapabilityError(refusal)
    return builder


def check(result: "Result | None", instance: "Instance") -> None:
    """Raise `CapabilityError` if there is no linear model to write."""
    if result is not None and result.is_extended:  # The user changed the model before solving it.
        raise CapabilityError("a result does not store a changed model; use `model.writeMPS`")
    if needs_result(instance) and (result is None or result.plan is None):
        raise CapabilityError("this formulation is built around a plan, and the result has none")


def named_program(result: "Result | None", instance: "Instance", options: Options) -> NamedProgram:
    """Return the linear model as arrays with names, and log what its reader has to know."""
    from planner.solvers.engines.names import legal, name_of
    from planner.solvers.engines.pulp_arrays import columns_of, to_linear
    from planner.solvers.engines.solutions import ONE

    user_scale = options.positive("scale", 1.0)
    check(result, instance)

    builder = _file_builder(instance)
    if result is not None and needs_result(instance):
        formulation = built_with_rules(builder, instance, result.plan)
    else:
        formulation = built_with_rules(builder, instance)
    model = formulation.model  # A PuLP problem.

    # `formulation.scale` converts the model's objective into the unit of the result.
    cost_scale = formulation.scale * user_scale
    largest_cost = cost_scale * max(map(abs, model.objective.values()), default=0.0)

    comments = [
        _title(instance, formulation, user_scale),
        f"{formulation.accuracy}: {formulation.scope}",
    ]
    if omission := builder.omits(instance, None if result is None else result.plan):
        comments.append(omission)
        log.warning("%s", omission)
    elif formulation.accuracy != "exact":
        log.warning("The model is not exact (%s): %s.", formulation.accuracy, formulation.scope)

    variable_scale = 1.0
    if model.isMIP():
        comments += _warn_of_small_objective(result, largest_cost, user_scale)
    elif 0 < largest_cost < _SMALL_FOR_LP:
        # Variables shrink and costs grow by the same factor, so that both stay above a solver's
        # tolerances. Costs of 1e-8 become 1e-4, and so do values of 1.
        variable_scale = 10.0 ** -(_decades_below_one(largest_cost) // 2)
        comments.append(
            f"All variables are scaled: the value {variable_scale:g} stands for 1, see `{ONE}`."
        )

    # Readers disagree on the sign of a constant in an MPS file, or drop it. It therefore becomes
    # the cost of the variable `ONE`, which is fixed to 1, and thus also shows the variables' scale.
    constant = model.objective.constant
    if constant or variable_scale != 1:
        objective = model.objective - constant
        objective.addterm(model.add_variable(ONE, 1, 1), constant)
        model.setObjective(objective)

    arrays = to_linear(model)
    return NamedProgram(
        name=legal(instance.name),
        arrays=_rescaled(arrays, cost_scale, variable_scale),
        columns=[variable.name for variable in columns_of(model)],
        rows=[name_of(row) or f"row{index}" for index, row in enumerate(model.constraints())],
        comments=[_ascii_line(comment) for comment in comments],
    )


def _title(instance: "Instance", formulation: "Formulation", user_scale: float) -> str:
    """Return a line such as "rcpsp: minimise makespan [s], times 1000"."""
    from planner.solvers.engines.pulp_arrays import sense_of

    # Readers disagree on how a file asks for a maximum.
    is_minimisation = sense_of(formulation.model) > 0
    goal = "minimise" if is_minimisation else "minimise the negative of"
    title = f"{instance.problem}: {goal} {formulation.objective} [{formulation.unit}]"
    if user_scale != 1:
        title += f", times {user_scale:g}"
    return title


def _warn_of_small_objective(
    result: "Result | None", largest_cost: float, user_scale: float
) -> list[str]:
    """Log a warning if the objective of a MILP is small; return it as comments for the file."""
    objective = largest_cost  # The estimate for an unsolved instance.
    if result is not None and result.value:
        objective = user_scale * result.value
    if not 0 < objective < _SMALL_FOR_MILP:
        return []

    advice = f"scale=1e{_decades_below_one(objective / user_scale)}"
    warning = (
        "The objective is small, and solvers stop at an absolute gap (HiGHS: 1e-6), "
        f"perhaps before the optimum. Export with the option {advice}."
    )
    log.warning(warning)
    return [warning]


def _rescaled(arrays: "Linear", cost_scale: float, variable_scale: float) -> "Linear":
    """Return the program in the variables `variable_scale * x`, with a scaled objective."""
    return replace(
        arrays,
        cost=arrays.cost * cost_scale / variable_scale,
        row_lower=arrays.row_lower * variable_scale,
        row_upper=arrays.row_upper * variable_scale,
        col_lower=arrays.col_lower * variable_scale,
        col_upper=arrays.col_upper * variable_scale,
    )


def _ascii_line(text: str) -> str:
    """Return a text on one line, with `?` for each character outside ASCII."""
    return " ".join(text.encode("ascii", "replace").decode().split())


def _decades_below_one(small: float) -> int:
    """Return the power of ten that lifts a number to at least one: 3 for 0.004."""
    return -math.floor(math.log10(small))
