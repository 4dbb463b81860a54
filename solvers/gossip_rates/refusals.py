"""Reasons that several methods have for not taking an instance."""

from planner.models.gossip_rates.laplacian.symmetries import within_reach
from planner.models.gossip_rates.view import NO_LIMIT, View

REFUSAL = "it does not support clocks"

REASON = "its {nodes:,} nodes have no small separator, so sparse factors would fill in"
NEEDS_FACTORS = ("fewest_messages", "gradient_rate", "total_resistance")


RATES = ("fewest_messages", "fastest_mixing", "gradient_rate", "total_resistance")
"""Objectives of rates that can be of any size."""


def without_clocks(view: View) -> str | None:
    """Return why a method that knows no clocks is not for an instance, or `None`."""
    return None if view.clock is None else REFUSAL


def limited(view: View) -> str | None:
    """Return which limit besides the total cost an instance has, or `None`."""
    if view.concurrency is not None or view.is_matching or view.total is None:
        return "it supports only `budget.total`; use `newton`"
    if view.least.any() or (view.most < NO_LIMIT).any():
        return "it does not support `min_rate` and `max_rate`; use `newton`"
    if view.clock is not None:
        return REFUSAL
    if view.count is not None:
        return "it does not support a limit on the number of edges"
    return None


def left_out(view: View) -> str | None:
    """Return why the resistances of a network are out of the question, or `None`."""
    used = view.ends[view.usable]
    # Rates that are best keep to the symmetries that costs have.
    known = within_reach(view.nodes, used, 1 / view.cost[view.usable])
    return None if known else REASON.format(nodes=view.nodes)


def left_out_note(view: View) -> tuple[str, ...]:
    """Return a note where the objective of plans is not computed."""
    reason = left_out(view) if view.objective in NEEDS_FACTORS else None
    return (
        () if reason is None else (f"`{view.objective}` of the plan was not computed: {reason}.",)
    )


def no_rates(objective: str) -> str | None:
    """Return why a baseline of rates is not for an objective, or `None`."""
    if objective == "edge_selection":
        return "edges are chosen, not rates"
    return None if objective in RATES else "it plans rates, not weights for synchronous averaging"
