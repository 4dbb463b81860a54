"""Selection among the bounds that several results have proved.

A bound is valid for the instance on which it was proved. It may also be limited to a class of
plans, its *scope*. A stronger bound is a higher one for minimising, and a lower one for maximising.
"""

from collections.abc import Mapping, Sequence

from planner.api.sources import problem_of
from planner.models.base.instance import Instance
from planner.models.constraints.fields import constraints_of
from planner.results.assessment import in_scope
from planner.results.instance import known_instance
from planner.results.result import Result


def on_same_instance(result: Result, results: Mapping[str, Result]) -> dict[str, Result]:
    """Return the results that solved the same instance as `result`, which is among them."""
    digest = result.instance.sha256
    return {name: other for name, other in results.items() if other.instance.sha256 == digest}


def best_bound_for_plan(
    result: Result, results: Sequence[Result], instance: Instance
) -> float | None:
    """Return the strongest bound of any result that is valid for the plan of `result`."""
    # The scope `None` stands for all plans. If any bound is narrower, the plan is evaluated to
    # learn its own class.
    scopes = {None, result.bound_scope}
    if result.plan is not None and any(other.bound_scope is not None for other in results):
        evaluation = problem_of(instance).model.evaluate(instance, result.plan)
        scopes = {other.bound_scope for other in results if in_scope(other.bound_scope, evaluation)}

    best = with_strongest_bound([other for other in results if other.bound_scope in scopes])
    return best.bound if best is not None else None


def with_strongest_bound(results: Sequence[Result]) -> Result | None:
    """Return the result with the strongest bound; verified bounds beat solver-reported ones.

    Certificates ignore `constraints`, so under those the tightest bound wins, whatever its source.
    """
    bounded = [result for result in results if result.bound is not None]
    sign = _sign(results)
    prefers_verified = not any(constraints_of(known_instance(result)) for result in bounded)
    return max(
        bounded,
        key=lambda result: (prefers_verified and result.bound_verified, sign * (result.bound or 0)),
        default=None,
    )


def with_weakest_bound(results: Sequence[Result]) -> Result | None:
    """Return the result with the weakest bound; all of `results` must have a bound."""
    sign = _sign(results)
    return min(results, key=lambda result: sign * (result.bound or 0.0), default=None)


def _sign(results: Sequence[Result]) -> float:
    """Return the factor with which a stronger bound is a larger number."""
    senses = {result.objective.sense for result in results if result.objective is not None}
    return -1.0 if senses == {"max"} else 1.0
