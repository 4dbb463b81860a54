"""Default table sizes and applicability of weighted-cost multi-path routing (WCMP)."""

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes

DEFAULT_TABLE_SIZE = 4_096
"""Entries in a leaf's multipath table, unless the option `table` says otherwise."""

MAX_GROUP_SIZE = 512
"""Most entries of one group, which holds the weights for one target leaf."""

MAX_WEIGHTS = 5_000_000
"""Limit on pairs of leaves times spines, or on a fat-tree times paths."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why WCMP does not apply to the instance, or `None`."""
    fabric = instance.view.fabric
    if fabric is None or instance.view.splitting != "free":
        return "WCMP needs a leaf-spine fabric or a fat-tree, and `splitting: free`"

    weights = fabric.leaves**2 * fabric.spines
    if fabric.core is not None:  # The plan lists the paths of each pair in each step.
        pairs = sum(min(len(step.traffic), fabric.leaves**2) for step in instance.view.steps)
        weights = pairs * Routes(fabric).count
    if weights > MAX_WEIGHTS:
        return f"there are more than {MAX_WEIGHTS:,} weights"
    return None
