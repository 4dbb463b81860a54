"""Limits that several methods share: on their time, and on the instances that they accept."""

from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans
from planner.models.hierarchical_sharding.instance import HierarchicalSharding

INITIAL_SECONDS = 0.3
"""Time limit for the initial solution, which is found before the worker process starts."""


def why_no_single_sharding(instance: HierarchicalSharding) -> str | None:
    """Return why one sharding cannot serve the whole model, or `None`."""
    if not has_uniform_plans(instance.view):
        return "layer classes are replicated over different devices"
    return None
