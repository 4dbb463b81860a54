"""The headline of a result: the decision, its objective, and the gain over the usual baseline."""

from planner.results import shown
from planner.results.result import Result
from planner.results.warnings import is_outdated, warnings_of
from planner.results.wording import STOPS, no_plan


def headline(result: Result) -> str:
    """Return what a result says to do, or why it has no plan, in one or two sentences."""
    if result.is_infeasible:
        cause = f" {result.why[0].message}" if result.why else ""
        return f"Infeasible: {no_plan(result.bound_scope)} meets the constraints.{cause}"
    if result.plan is None:
        if result.stopped_by is None:
            return f"No plan found: `{result.method}` ended without one."
        return f"No plan found: `{result.method}` was stopped by {STOPS[result.stopped_by]}."
    if result.objective is None:
        return f"The plan of `{result.method}` has not been verified; run `planner verify`."
    if is_outdated(warnings_of(result)):
        return "The stored plan is no longer valid: solve the instance again."
    if result.violations:
        return f"The plan of `{result.method}` violates constraints."
    value = shown.predicted(result.objective, result.problem, result.metrics)
    return f"The plan of `{result.method}` has {shown.label(result.objective.name)} {value}."
