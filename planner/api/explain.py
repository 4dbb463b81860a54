"""`explain`: what binds a plan, why there is none, and how far the proof reaches, in words."""

from collections.abc import Iterator
from pathlib import Path

from planner.api.solve import solve
from planner.api.sources import InstanceSource, ResultSource, problem_of, stored_result
from planner.models.base.errors import InputError
from planner.models.base.evaluation import PlanWarning, Reason, Violation
from planner.models.base.instance import Instance
from planner.models.base.record import Record
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.records import Status
from planner.results.result import Result
from planner.results.warnings import is_outdated, warnings_of
from planner.results.wording import no_plan, optimal_plan

REASONS = {
    "busiest": (
        "What limits the plan: the busiest link or NIC (`planner explain`).",
        "`leaf3 -> spine0`",
    ),
}

_PROOFS = {
    "certificate": "proved by a certificate that was re-checked without a solver",
    "enumeration": "proved by trying all plans, which was repeated without a solver",
}
_STOPS = {
    "time": "the time limit",
    "gap": "the gap that was asked for",
    "interrupt": "an interruption",
    "memory": "a lack of memory",
    "crash": "a crash of the solver",
}

_SHOWN = 10
"""Busy entities that are named."""


class Explanation(Record):
    """A result in words."""

    problem: str
    name: str
    """Name of the instance."""
    status: Status
    headline: str
    """One sentence: what came out."""
    proof: str
    """One or two sentences: what is proved, and by whom."""
    reasons: tuple[Reason, ...] = ()
    """What binds the plan, what it breaks, or why there is none; the most important first."""
    warnings: tuple[PlanWarning, ...] = ()
    """Why the headline may not hold in the real system."""

    def __str__(self) -> str:
        lines = [
            f"{reason.constraint} ({reason.where}): {reason.message}" for reason in self.reasons
        ]
        warnings = [f"Warning: {each}" for each in self.warnings]
        return "\n".join((self.headline, *warnings, self.proof, *lines))

    def _repr_html_(self) -> str:
        """Return the table that Jupyter shows."""
        from planner.results.html import table

        rows = [(reason.constraint, reason.where, reason.message) for reason in self.reasons]
        return table(("what", "where", "why"), rows, f"{self.headline} {self.proof}", self.warnings)


def explain(
    source: ResultSource | InstanceSource, *, data_dir: str | Path | None = None
) -> Explanation:
    """Say what binds the plan of a result, or why there is none.

    Parameters
    ----------
    source
        A result or the path of its file; or an instance, its path or data, which is solved first.
    data_dir
        Folder of the side-cars of a result's instance; beside the result if not given.

    Raises
    ------
    InputError
        For a file that is neither a result nor an instance, or whose side-cars are missing.
    AuditError
        For a result file that was edited.

    """
    result = _result_of(source)
    reasons = [*result.why, *(_broken(found) for found in result.violations)]
    holds = result.plan is not None and not result.violations
    instance = _instance_of(result, data_dir) if holds else None
    warnings = warnings_of(result)
    headline = _headline(result)
    proof = _proof(result)
    if is_outdated(warnings):
        headline = f"`{result.instance.name}` has a stored plan that is no longer valid."
        proof = "Its stored values are those of the version that solved it."
    elif holds:
        reasons += [] if instance is None else _hook(result, instance)
        reasons += [] if reasons else list(_busiest(result, instance))
    return Explanation(
        problem=result.problem,
        name=result.instance.name,
        status=result.status,
        headline=headline,
        proof=proof,
        reasons=tuple(reasons),
        warnings=warnings,
    )


def _result_of(source: ResultSource | InstanceSource) -> Result:
    if isinstance(source, Result):
        return source
    if isinstance(source, str | Path):
        stored = stored_result(Path(source))
        if stored is not None:
            return stored.intact_result()
    return solve(source)


def _instance_of(result: Result, data_dir: str | Path | None) -> Instance | None:
    """Return the instance of a result; `None` where its side-cars are not where one looks first."""
    try:
        return instance_of(result, data_dir)
    except InputError:
        if data_dir is not None:
            raise
        return None


def _hook(result: Result, instance: Instance) -> list[Reason]:
    """Return what the problem's own `explain(instance, plan, certificate)` says, if it has one."""
    problem = problem_of(instance)
    # An explanation that searches for alternatives lives with the methods.
    for room in (problem.solver_room(), problem.model_room()):
        if callable(hook := getattr(room, "explain", None)):
            return list(hook(instance, result.plan, result.certificate))
    return []


def _busiest(result: Result, instance: Instance | None) -> Iterator[Reason]:
    """Yield the entities that the metrics call busiest."""
    measures = shown.measures_of(result.problem)
    for name, value in result.metrics.items():
        measure = measures.get(name)
        is_named = measure is not None and measure.names is not None and instance is not None
        if not name.startswith("busiest") or not (isinstance(value, str | list) or is_named):
            continue
        for each in value[:_SHOWN] if isinstance(value, list) else [value]:
            yield Reason(
                code="busiest",
                constraint=f"metrics.{name}",
                where=shown.metric(each, measure, instance),
                message=f"This is the {shown.label(name)} of the plan.",
            )


def _broken(violation: Violation) -> Reason:
    amount = ""
    if violation.amount is not None:
        amount = f" by {shown.quantity(violation.amount, violation.unit)}"
    return Reason(
        code=violation.code,
        constraint=violation.constraint,
        where=violation.where,
        message=f"The plan breaks this limit{amount}.",
    )


def _headline(result: Result) -> str:
    name, objective = result.instance.name, result.objective
    if result.status == "infeasible":
        return f"{name} has {no_plan(result.bound_scope)}."
    if objective is None and result.plan is not None:
        return f"The plan of `{result.method}` for {name} was not re-checked; `planner verify` can."
    if objective is None:
        stop = _STOPS.get(result.stopped_by or "", "its own decision")
        return f"No plan was found for {name}: `{result.method}` was ended by {stop}."
    if result.status == "violates_limits":
        return f"The plan of `{result.method}` for {name} breaks limits."
    kind = optimal_plan(result.bound_scope) if result.is_optimal else "a plan"
    value = shown.predicted(objective, result.problem, result.metrics)
    return f"{name} has {kind} with {shown.label(objective.name)} {value}."


def _proof(result: Result) -> str:
    if result.status == "infeasible":
        return (
            "That is proved, and the proof was re-checked without a solver."
            if result.verified
            else "That is the word of a solver, which cannot be re-checked."
        )
    if result.bound is None:
        return "How good a plan could be is not known."
    value = shown.judged(result.bound, result.problem, result.objective, result.metrics)
    solver = result.provenance.solver or "a solver"
    proof = _PROOFS.get(result.bound_source or "", f"the word of {solver}, not re-checked")
    reach = ""
    if result.gap is not None and not result.is_optimal:
        reach = f" The plan is within {shown.percent(result.gap)} of it."
    if result.solver_bound is not None:
        tighter = shown.judged(result.solver_bound, result.problem, result.objective)
        reach += f" {result.solver_bound_by} says {tighter}, which was not re-checked."
    if result.checked_bound is not None:
        looser = shown.judged(result.checked_bound, result.problem, result.objective)
        reach += f" A certificate that was re-checked without a solver proves {looser}."
    plan = no_plan(result.bound_scope).capitalize()
    return f"{plan} can be better than {value}: {proof}.{reach}"
