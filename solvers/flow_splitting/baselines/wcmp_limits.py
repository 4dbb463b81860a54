"""Default table sizes and applicability of weighted-cost multi-path routing (WCMP)."""

from planner.models.flow_splitting.instance import FlowSplitting

DEFAULT_TABLE_SIZE = 4_096
"""Entries in a leaf's multipath table, unless the option `table` says otherwise."""

MAX_GROUP_SIZE = 512
"""Most entries of one group, which holds the weights for one target leaf."""

MAX_WEIGHTS = 5_000_000
"""Limit on pairs of leaves times spines."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why WCMP does not apply to the instance, or `None`."""
    fabric = instance.view.fabric
    if fabric is None or instance.view.splitting != "free":
        return "WCMP needs a leaf-spine fabric and `splitting: free`"
    if fabric.leaves**2 * fabric.spines > MAX_WEIGHTS:
        return f"there are more than {MAX_WEIGHTS:,} weights"
    return None
