"""Finds the formulation of an instance, for `formulate` and for the exports `mps` and `lp`."""

import logging
import math
import pkgutil
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from planner.catalog import get, problems
from planner.formats.format import Target
from planner.formats.options import Options
from planner.loading.words import suggest
from planner.models.base.errors import CapabilityError, refuse

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result
    from planner.solvers.engines.linear import Linear
    from planner.solvers.formulation import Builder

INPUT_ERRORS = {
    "formulation-unknown": (
        "The problem has no formulation of this name.",
        '`formulate(instance, "quadratic")`',
        "Use one of the names in the message.",
    ),
}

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
    entries = get(instance.problem).formulations
    if not entries:
        others = ", ".join(problem.name for problem in problems() if problem.formulations)
        raise CapabilityError(
            f"`{instance.problem}` has no formulation to hand out. Problems that do: {others}."
        )
    if kind is not None and str(kind) not in entries:
        message = f"`{instance.problem}` has no formulation `{kind}`"
        fix = suggest(str(kind), list(entries), "formulations")
        raise refuse("formulation-unknown", message, fix, path="kind")
    refusals = []
    for name in entries if kind is None else [kind]:
        builder: Builder = pkgutil.resolve_name(entries[name])
        if (refusal := builder.refuses(instance)) is None:
            return builder
        refusals.append(f"the formulation `{name}` does not support this instance: {refusal}")
    raise CapabilityError("\n".join(refusals))


def target(name: str) -> Target:
    """Return what has read the export of this name."""
    return Target(
        program="MILP solvers",
        loaded_in=("highspy 1.16.1",),
        test=f"test_linear_models.py::test_highs_and_cbc_solve_the_{name}_file",
        note="HiGHS and CBC solve it to the planner's optimum; no commercial solver was tried.",
    )


def needs_result(instance: "Instance") -> bool:
    """Return whether the linear model of an instance is built around a plan."""
    kind = get(instance.problem).linear
    return instance.problem in PROBLEMS and builder_of(instance, kind).needs_plan(instance)


def check(result: "Result | None", instance: "Instance") -> None:
    """Raise `CapabilityError` if there is no linear model to write."""
    if result is not None and result.is_extended:
        raise CapabilityError("a result does not store a changed model; use `model.writeMPS`")
    if needs_result(instance) and (result is None or result.plan is None):
        raise CapabilityError("this formulation is built around a plan, and the result has none")


def named_program(result: "Result | None", instance: "Instance", options: Options) -> NamedProgram:
    """Return the linear model as arrays with names, and log what its reader has to know."""
    from planner.solvers.engines.names import legal
    from planner.solvers.engines.pulp_arrays import sense_of, to_linear
    from planner.solvers.engines.solutions import ONE

    factor = options.positive("scale", 1.0)
    check(result, instance)
    plans = [result.plan] if result is not None and needs_result(instance) else []
    formulation = builder_of(instance, get(instance.problem).linear).build(instance, *plans)
    problem, scale = formulation.model, formulation.scale * factor
    times = "" if factor == 1 else f", times {factor:g}"
    # Readers disagree on how a file asks for a maximum.
    goal = "minimise" if sense_of(problem) > 0 else "minimise the negative of"
    comments = [
        f"{instance.problem}: {goal} {formulation.objective} [{formulation.unit}]{times}",
        f"{formulation.accuracy}: {formulation.scope}",
    ]
    if formulation.accuracy != "exact":
        log.warning("The model is not exact (%s): %s.", formulation.accuracy, formulation.scope)
    largest_cost = scale * max(map(abs, problem.objective.values()), default=0.0)
    magnitude = factor * result.value if result is not None and result.value else largest_cost
    one = 1.0
    if problem.isMIP() and 0 < magnitude < _SMALL_FOR_MILP:
        advice = f"scale=1e{_zeros(magnitude / factor)}"
        comments.append(
            "The objective is small, and solvers stop at an absolute gap (HiGHS: 1e-6), "
            f"perhaps before the optimum. Export with the option {advice}."
        )
        log.warning(comments[-1])
    elif not problem.isMIP() and 0 < largest_cost < _SMALL_FOR_LP:
        # Values and costs share the smallness, so that both stay above a solver's tolerances.
        one = 10.0 ** -(_zeros(largest_cost) // 2)
        comments.append(f"All variables are scaled: the value {one:g} stands for 1, see `{ONE}`.")
    if problem.objective.constant or one != 1:
        # Readers disagree on the sign of a constant in an MPS file, or drop it.
        constant = problem.objective.constant
        problem.objective.constant = 0
        problem.objective[problem.add_variable(ONE, 1, 1)] = constant
    arrays = to_linear(problem)
    return NamedProgram(
        name=legal(instance.name),
        arrays=replace(
            arrays,
            cost=arrays.cost * scale / one,
            row_lower=arrays.row_lower * one,
            row_upper=arrays.row_upper * one,
            col_lower=arrays.col_lower * one,
            col_upper=arrays.col_upper * one,
        ),
        columns=[variable.name for variable in problem.variables()],
        rows=[row.name or f"row{place}" for place, row in enumerate(problem.constraints())],
        comments=[" ".join(line.encode("ascii", "replace").decode().split()) for line in comments],
    )


def _zeros(small: float) -> int:
    """Return the power of ten that lifts a number to at least one."""
    return -math.floor(math.log10(small))
