"""The baseline of `Result.performance`, which is the only one that a picture may draw."""

from planner.models.base.performance import Practice
from planner.results.result import Result


def baseline_of(result: Result) -> Practice | None:
    """Return the headline's baseline; an extended result or an infeasible plan has none."""
    return result.performance.baseline if result.performance else None
