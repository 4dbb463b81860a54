"""Validation of an instance: the checks that involve several fields."""

from collections.abc import Callable, Iterator

from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.compiled.network import compile_network
from planner.models.entanglement_scheduling.compiled.traffic import find_request_issues
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.workload import Random, Requests
from planner.models.entanglement_scheduling.validation.operations import find_slow_operations
from planner.models.entanglement_scheduling.validation.periods import (
    find_period_issues,
    find_rate_issues,
)
from planner.models.entanglement_scheduling.validation.topology import (
    find_budget_issues,
    find_topology_issues,
)
from planner.models.entanglement_scheduling.validation.workload import (
    find_random_issues,
    find_workload_issues,
)
from planner.models.entanglement_scheduling.view import View


def find_issues(instance: Fields, view: Callable[[], View]) -> Iterator[Issue]:
    """Yield all input errors; random demands and periods are checked only if the rest is valid.

    `view` compiles the instance, which requires valid node and qubit names.
    """
    issues = [*find_topology_issues(instance.topology), *find_slow_operations(instance)]
    issues += find_budget_issues(instance)

    if instance.mode == "reservations" and (obstacle := instance._against_reservations()):
        message = f"standing reservations do not support {obstacle}"
        fix = "Change that field, or remove `mode`."
        issues.append(Issue(code="mode-unsupported", loc=("mode",), message=message, fix=fix))
    if instance._is_fitted and not instance._allows_fitting:
        message = "`fitted` needs listed demands, `limits.rates: delivered` and the scheme `pareto`"
        loc, fix = ("hardware", "link_success"), "Write `auto`."
        issues.append(Issue(code="fitting-unsupported", loc=loc, message=message, fix=fix))

    if isinstance(instance.workload, Requests):
        yield from issues or find_request_issues(compile_network(instance), instance.workload)
        return

    # Demands name nodes, so they are checked only if these names are unique.
    if all(issue.code != "name-repeated" for issue in issues):
        issues += find_workload_issues(instance)
    if not issues and isinstance(instance.workload, Random):
        issues += find_random_issues(instance)
    issues = issues or list(find_rate_issues(instance))

    # Periods that the planner has yet to choose will keep to the limit.
    if not issues and (instance.limits.rates != "delivered" or instance.limits.periods):
        issues += find_period_issues(view())
    yield from issues
