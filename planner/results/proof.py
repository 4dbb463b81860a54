"""Text for the rows `proof` and `method` of an answer: the bounds, and the algorithm that ran.

A bound is either verified from a certificate, or only reported by a solver. A result has one main
bound, and may keep one of the other kind beside it. A bound's *scope* is the class of plans that it
is valid for, if that is not all plans.

`shown.judged` formats a bound in the unit of the objective. A result's `provenance` records how it
was computed.
"""

from collections.abc import Iterator
from typing import NamedTuple

from planner.catalog import get
from planner.models.base.readable import Aside
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.outline import Row
from planner.results.result import Result
from planner.results.wording import (
    GIVEN,
    NO_BOUND,
    NOT_OPTIMISED,
    bound_source,
    plans_with,
    reported_by,
    status_words,
    stop_words,
)
from planner.solvers.engines.usage import SOLVER_NAMES
from planner.solvers.formulation import FORMULATION


class Bound(NamedTuple):
    """A bound on the first objective, and where it comes from."""

    value: str
    source: str


def bounds(result: Result) -> Iterator[Bound]:
    """Yield the main bound, then a tighter `solver_bound` or a looser, verified `checked_bound`.

    The scope is left out where the status `optimal` names it already.
    """
    problem, objective = result.problem, result.objective
    if result.bound is not None:
        scope = None if result.is_optimal else result.bound_scope
        source = bound_source(result.bound_source, result.provenance.solver, scope=scope)

        # A prediction is rounded to its expected error, but that would hide a bound's gap.
        metrics = dict(result.metrics)
        if shown.ERROR in metrics and not result.is_optimal:
            metrics[shown.ERROR] = 0.0
        yield Bound(shown.judged(result.bound, problem, objective, metrics), source)
    if result.solver_bound is not None:
        value = shown.judged(result.solver_bound, problem, objective)
        yield Bound(value, reported_by(result.solver_bound_by))
    if result.checked_bound is not None:
        value = shown.judged(result.checked_bound, problem, objective)
        yield Bound(value, bound_source("certificate"))


def proof_rows(result: Result, baseline_seconds: float = 0.0) -> list[Row]:
    """Return what is proved and what ran."""
    if result.performance is None:  # The answer has no table of the plan's metrics.
        proof = proof_line(result)
    else:
        # The table of the answer has the verdict and the bound already, so the proof is an `Aside`,
        # which short answers leave out.
        proof = Aside(proof_sentences(result))
    return [("proof", proof), method_row(result, baseline_seconds)]


def method_row(result: Result, baseline_seconds: float = 0.0) -> Row:
    """Return what ran, how long it took, and what stopped it."""
    timing = result.provenance.timing
    method = [algorithm_line(result)]
    if timing.solve is not None:
        seconds = timing.solve + (timing.evaluate or 0.0) + baseline_seconds
        method.append(f"{seconds:.2f} s")
    if result.stopped_by is not None:
        method.append(f"stopped by {stop_words(result.stopped_by, result.provenance.options)}")
        if result.is_optimal:
            method.append("but the bound shows that the plan is optimal")
    return "method", ", ".join(method)


def verdict(result: Result) -> str:
    """Return the status with its scope, and whether it is verified."""
    status = status_words(result.status, result.bound_scope)
    return f"{status}, {'verified' if result.verified else 'not verified'}"


def proof_line(result: Result) -> str:
    """Return the status, the objective, its bounds with their sources, and the gap in one line."""
    parts = []
    if objective := result.objective:
        value = shown.predicted(objective, result.problem, result.metrics)
        parts.append(f"{shown.objective_label(result.problem, objective)} {value}")
        if result.bound is None:
            parts.append("no bound known")

    # A gap within the relative tolerance `CONTINUOUS` is only a rounding error.
    if result.gap is not None and result.gap > CONTINUOUS:
        parts.append(f"gap {shown.percent(result.gap)}")
    parts += [f"bound {bound.value} ({bound.source})" for bound in bounds(result)]

    if not parts:
        return verdict(result)
    return f"{verdict(result)}: {', '.join(parts)}"


def proof_sentences(result: Result) -> str:
    """Return what is proved, and on what that rests."""
    if result.is_infeasible:
        if result.verified:
            text = "The proof of infeasibility was verified without a solver."
        elif result.certificate is not None:
            text = "The proof of infeasibility is not verified."
        else:
            text = f"Infeasibility is {reported_by(result.provenance.solver)}."
        if result.bound_scope:
            text += f" It holds only for {plans_with(result.bound_scope)}."
        return text
    if result.bound is None:
        return NOT_OPTIMISED if result.method == GIVEN else NO_BOUND

    bound, *others = bounds(result)
    if result.is_optimal:
        claim = "The plan is optimal"
        if result.bound_scope:
            claim += f" among {plans_with(result.bound_scope)}"
    else:
        claim = f"No plan {_beats(result)} {bound.value}"

    sentences = [f"{claim} ({bound.source})."]
    sentences += [f"Another bound is {other.value} ({other.source})." for other in others]
    return " ".join(sentences)


def _beats(result: Result) -> str:
    """Return the words between `No plan` and a bound, such as `brings the step time below`.

    They name the objective, because the answer's table may give the bound in another quantity.
    """
    if result.objective is None:
        return "can be better than"
    label = shown.objective_label(result.problem, result.objective)
    direction = "below" if result.objective.sense == "min" else "above"
    return f"brings the {label} {direction}"


def algorithm_line(result: Result) -> str:
    """Return the algorithm, the programs and solvers that ran, and the method's name.

    The form is "Local search; LP and ILP, by HiGHS (`method`)".
    """
    methods = {method.name: method for method in get(result.problem).methods()}
    if result.method not in methods:  # The user gave the plan, so no method ran.
        return result.method
    algorithm = methods[result.method].algorithm

    # A program is a kind of mathematical program, such as "LP".
    programs_by_solver: dict[str, list[str]] = {}
    for program, solver in result.provenance.programs or ():
        programs_by_solver.setdefault(solver, []).append(program)
    solver_clauses = _solver_clauses(result, programs_by_solver)

    # The algorithm's name adds nothing if the method only solves a mathematical program. That is
    # so for the method `FORMULATION`, and if the name is that of a solver's only program.
    is_one_program = [algorithm] in programs_by_solver.values()
    if programs_by_solver and (result.method == FORMULATION or is_one_program):
        line = "; ".join(solver_clauses)
    elif solver_clauses:
        line = "; ".join([algorithm, *solver_clauses])
    elif _credits_built_in_code(result, algorithm):
        line = f"{algorithm}, by built-in code"
    else:
        line = algorithm
    return f"{line[:1].upper()}{line[1:]} (`{result.method}`)"


def _solver_clauses(result: Result, programs_by_solver: dict[str, list[str]]) -> list[str]:
    """Return a clause for each solver that ran: `LP and ILP, by HiGHS`, or just `with HiGHS`."""
    clauses = [
        f"{' and '.join(programs)}, by {solver}" for solver, programs in programs_by_solver.items()
    ]

    # `backends` lists the libraries that were used. A solver may appear only there: result files
    # of earlier versions have no `programs`, and a method that calls it directly records none.
    for library, name in SOLVER_NAMES.items():
        is_named_already = any(name in solver for solver in programs_by_solver)
        if library in result.provenance.backends and not is_named_already:
            clauses.append(f"with {name}")
    return clauses


def _credits_built_in_code(result: Result, algorithm: str) -> bool:
    """Return whether to say that an answer which names no solver was found by built-in code."""
    # `None` would not do: it means that the result was stored before programs were recorded.
    solved_no_program = result.provenance.programs == ()
    has_answer = result.status != "unknown"
    names_its_implementation = ", by " in algorithm
    return solved_no_program and has_answer and not names_its_implementation
