"""Display text for statuses, stop reasons, bound sources and bound scopes.

A bound's *scope* is the class of plans that it is valid for, or `None` for all plans. The scope
also restricts the statuses `optimal` and `infeasible`.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from planner.solvers.formulation import ADDED

if TYPE_CHECKING:
    from planner.results.records import Status

STOPS = {
    "time": "the time limit",
    "gap": "the requested gap",
    "interrupt": "an interrupt (Ctrl-C, SIGTERM or SIGHUP)",
    "memory": "a lack of memory",
    "crash": "a solver crash",
}
"""What ended a run, by `Result.stopped_by`."""

NO_BOUND = "No bound is known."
GIVEN = "given"
"""The method of a result whose plan the user supplied."""
NOT_OPTIMISED = (
    "This plan was only evaluated. Before you change the hardware or the workload, let "
    "`planner solve` search for a better one."
)

_SCOPES = {
    "clusters filled in turn": "stages on consecutive GPUs",
    "clusters filled in turn up to their quotas": "stages on consecutive GPUs",
    "offered protocols": "candidate protocols",
    "offered protocols and shortened periods": "these periods and the candidate protocols",
    "offered protocols, periods and lanes": "these periods, protocols and limits on lanes",
    "uninterrupted tasks": "non-preemptive tasks",
    "plans that dispatch by rank": "a fixed job priority order",
    "every edge": "every link kept",
}
"""The words to show for a stored `bound_scope`; any other scope is shown as it is stored."""
# Each scope may also be combined with constraints that the user has added to the solver's model.
_SCOPES |= {f"{scope} and {ADDED}": f"{words} and {ADDED}" for scope, words in _SCOPES.items()}

_VERIFIED = {
    "certificate": "certificate, verified without a solver",
    "enumeration": "complete enumeration, verified without a solver",
}


def scope_words(scope: str) -> str:
    """Return what restricts the plans of a stored `bound_scope`: `candidate protocols`."""
    return ", ".join(_SCOPES.get(restriction, restriction) for restriction in scope.split(", "))


def plans_with(scope: str | None) -> str:
    """Return the plans that a claim is valid for: `plans with candidate protocols`, or `plans`."""
    return "plans" if scope is None else f"plans with {scope_words(scope)}"


def no_plan(scope: str | None) -> str:
    """Return `no plan`, or `no plan with candidate protocols`."""
    return "no plan" if scope is None else f"no plan with {scope_words(scope)}"


def status_words(status: "Status", scope: str | None) -> str:
    """Return a status in words, with the class of plans that `optimal` or `infeasible` means."""
    if scope is not None and status == "optimal":
        return f"optimal among {plans_with(scope)}"
    if scope is not None and status == "infeasible":
        return f"infeasible, {no_plan(scope)}"
    return status.replace("_", " ")


def source_words(words: str, scope: str | None) -> str:
    """Return the source of a bound, with the class of plans that the bound is valid for."""
    return words if scope is None else f"{words}; for {plans_with(scope)}"


def bound_source(source: str | None, solver: str | None = None, *, scope: str | None = None) -> str:
    """Return where a bound comes from, whether it is verified, and for which plans it is valid."""
    if source == "solver":
        words = reported_by(solver)
    else:
        words = _VERIFIED.get(source or "", "not verified")
    return source_words(words, scope)


def reported_by(solver: str | None) -> str:
    """Return that a claim rests on a solver alone."""
    if solver:
        return f"solver-reported by {solver}, not verified"
    return "solver-reported, not verified"


def stop_words(reason: str, options: Mapping[str, object]) -> str:
    """Return what stopped a search, given the options that its result records."""
    if reason == "time" and options.get("time_limit", "unrecorded") is None:
        return "the default value of the time limit"
    return STOPS[reason]
