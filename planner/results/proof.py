"""The bounds of a result, their sources and the algorithm that ran, formatted for display."""

from collections.abc import Iterator
from typing import NamedTuple

from planner.catalog import get
from planner.models.base.readable import Aside
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.messages import is_outdated, warnings_of
from planner.results.outline import Row
from planner.results.result import Result
from planner.results.wording import (
    NO_BOUND,
    STALE,
    STOPS,
    bound_source,
    plans_with,
    reported_by,
    status_words,
)
from planner.solvers.engines.usage import SOLVER_NAMES
from planner.solvers.formulation import FORMULATION


class Bound(NamedTuple):
    """A bound on the first objective, and where it comes from."""

    value: str
    source: str


def bounds(result: Result) -> Iterator[Bound]:
    """Yield the bound, then a tighter solver-reported or a looser verified one.

    The scope is left out where the status `optimal` names it already.
    """
    problem, objective = result.problem, result.objective
    if result.bound is not None:
        scope = None if result.is_optimal else result.bound_scope
        source = bound_source(result.bound_source, result.provenance.solver, scope=scope)
        yield Bound(shown.judged(result.bound, problem, objective, result.metrics), source)
    if result.solver_bound is not None:
        value = shown.judged(result.solver_bound, problem, objective)
        yield Bound(value, reported_by(result.solver_bound_by))
    if result.checked_bound is not None:
        value = shown.judged(result.checked_bound, problem, objective)
        yield Bound(value, bound_source("certificate"))


def proof_rows(result: Result, comparing: float = 0.0) -> list[Row]:
    """Return what is proved and what ran; `comparing` is the seconds that the baselines took."""
    if is_outdated(warnings_of(result)):
        proof = STALE
    elif result.performance is None:
        proof = proof_line(result)
    else:
        # The table of the answer has the verdict and the bound already.
        proof = Aside(proof_sentences(result))

    timing = result.provenance.timing
    method = [algorithm_line(result)]
    if timing.solve is not None:
        method.append(f"{timing.solve + (timing.evaluate or 0.0) + comparing:.2f} s")
    if result.stopped_by is not None:
        method.append(f"stopped by {STOPS[result.stopped_by]}")
        if result.is_optimal:
            method.append("but the bound shows that the plan is optimal")
    return [("proof", proof), ("method", ", ".join(method))]


def verdict(result: Result) -> str:
    """Return the status with its scope, and whether it is verified."""
    status = status_words(result.status, result.bound_scope)
    return f"{status}, {'verified' if result.verified else 'not verified'}"


def proof_line(result: Result) -> str:
    """Return the status, the objective, its bounds with their sources, and the gap in one line."""
    parts = []
    if first := result.objective:
        value = shown.predicted(first, result.problem, result.metrics)
        parts.append(f"{shown.label_in(result.problem, first.name)} {value}")
        if result.bound is None:
            parts.append("no bound known")
    if result.gap is not None and result.gap > CONTINUOUS:
        parts.append(f"gap {shown.percent(result.gap)}")
    parts += [f"bound {each.value} ({each.source})" for each in bounds(result)]
    return f"{verdict(result)}: {', '.join(parts)}" if parts else verdict(result)


def proof_sentences(result: Result) -> str:
    """Return what is proved, and on what that rests."""
    if result.is_infeasible:
        if result.verified:
            return "The proof of infeasibility was verified without a solver."
        return f"Infeasibility is {reported_by(result.provenance.solver)}."
    if result.bound is None:
        return NO_BOUND

    bound, *others = bounds(result)
    if result.is_optimal:
        among = f" among {plans_with(result.bound_scope)}" if result.bound_scope else ""
        sentences = [f"The plan is optimal{among} ({bound.source})."]
    else:
        sentences = [f"No plan {_beats(result)} {bound.value} ({bound.source})."]
    sentences += [f"Another bound is {each.value} ({each.source})." for each in others]
    return " ".join(sentences)


def _beats(result: Result) -> str:
    """Return `brings the step time below`: the table may give the bound in another quantity."""
    if result.objective is None:
        return "can be better than"
    label = shown.label_in(result.problem, result.objective.name)
    direction = "below" if result.objective.sense == "min" else "above"
    return f"brings the {label} {direction}"


def algorithm_line(result: Result) -> str:
    """Return the algorithm, the programs and solvers that ran, and the method's name."""
    methods = {method.name: method for method in get(result.problem).methods()}
    if result.method not in methods:  # The plan was given.
        return result.method
    algorithm, programs = methods[result.method].algorithm, result.provenance.programs
    kinds: dict[str, list[str]] = {}
    for kind, solver in programs or ():
        kinds.setdefault(solver, []).append(kind)
    solved = [f"{' and '.join(names)}, by {solver}" for solver, names in kinds.items()]
    # Older results, and methods that bypass the engines, list only their back ends.
    solved += [
        f"with {name}"
        for backend, name in SOLVER_NAMES.items()
        if backend in result.provenance.backends and not any(name in solver for solver in kinds)
    ]
    has_answer = result.status != "unknown"
    if programs == () and has_answer and not solved and ", by " not in algorithm:
        algorithm += ", by built-in code"
    is_implied = kinds and (result.method == FORMULATION or [algorithm] in kinds.values())
    line = "; ".join(solved if is_implied else [algorithm, *solved])
    return f"{line[:1].upper()}{line[1:]} (`{result.method}`)"
