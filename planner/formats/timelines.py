"""The bars of a schedule, for the formats that serve every problem with a `timeline`."""

from typing import TYPE_CHECKING

from planner.catalog import get, problems
from planner.catalog.problem import resolve
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.base.timeline import Timeline
    from planner.results.result import Result

PROBLEMS = tuple(problem.name for problem in problems() if problem.timeline is not None)


def timeline_of(result: "Result", instance: "Instance") -> "Timeline":
    """Return the bars of a plan; raises `CapabilityError` if the result has no schedule."""
    timeline_hook = get(instance.problem).timeline

    # A plan that violates limits can still be drawn, unless it could not even be evaluated.
    is_malformed = result.violations and not result.metrics
    if timeline_hook is None or result.plan is None or is_malformed:
        message = f"the result of `{instance.name}` is {result.status} and holds no schedule"
        raise CapabilityError(f"{message}; export one that has a plan")

    timeline: Timeline = resolve(timeline_hook)(instance, result.plan)
    return timeline
