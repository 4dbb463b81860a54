"""Faults of an instance that concern more than one of its values."""

from collections.abc import Callable, Iterator

from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.faults.operations import find_slow_operations
from planner.models.entanglement_scheduling.faults.periods import (
    find_period_faults,
    find_rate_faults,
)
from planner.models.entanglement_scheduling.faults.topology import (
    find_budget_faults,
    find_topology_faults,
)
from planner.models.entanglement_scheduling.faults.workload import (
    find_random_faults,
    find_workload_faults,
)
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.workload import Random
from planner.models.entanglement_scheduling.view import View


def find_faults(instance: Fields, view: Callable[[], View]) -> Iterator[Issue]:
    """Yield every fault; those of random demands and periods only where nothing else is wrong.

    `view` compiles the instance, which is possible where its references are sound.
    """
    found = [*find_topology_faults(instance.topology), *find_slow_operations(instance)]
    found += find_budget_faults(instance)
    if all(issue.code != "name-repeated" for issue in found):
        found += find_workload_faults(instance)
    if not found and isinstance(instance.workload, Random):
        found += find_random_faults(instance)
    found = found or list(find_rate_faults(instance))
    # Periods that the planner has yet to choose will keep to the limit.
    if not found and (instance.limits.rates != "delivered" or instance.limits.periods):
        found += find_period_faults(view())
    yield from found
