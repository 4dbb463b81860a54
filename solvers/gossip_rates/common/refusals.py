"""Applicability checks shared by the methods; each returns a reason to refuse, or `None`."""

from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.laplacian.symmetries import resistances_tractable
from planner.models.gossip_rates.view import NetworkView

NO_CLOCKS = "it does not support clocks"

FILL_IN_REASON = "its {nodes:,} nodes have no small separator, so sparse factors would fill in"
NEEDS_FACTORS = ("fewest_messages", "gradient_rate", "total_resistance")
"""Objectives that need effective resistances, and thus a factorisation of the Laplacian."""

RATE_OBJECTIVES = ("fewest_messages", "fastest_mixing", "gradient_rate", "total_resistance")
"""Objectives whose variables are continuous rates."""


def refuses_clocks(view: NetworkView) -> str | None:
    """Refuse an instance whose workers have clocks."""
    return None if view.clock is None else NO_CLOCKS


def refuses_limits(view: NetworkView) -> str | None:
    """Refuse an instance with any constraint besides the total cost."""
    if view.concurrency is not None or view.is_matching or view.total is None:
        return "it supports only `budget.total`; use `newton`"
    if view.nic_time is not None:
        return "it does not support `nic_rate` as a limit; use `newton`"
    if view.min_rate.any() or (view.max_rate < NO_LIMIT).any():
        return "it does not support `min_rate` and `max_rate`; use `newton`"
    if view.clock is not None:
        return NO_CLOCKS
    if view.max_edges is not None:
        return "it does not support a limit on the number of edges"
    return None


def refuses_fill_in(view: NetworkView) -> str | None:
    """Refuse a graph whose effective resistances are too expensive to compute."""
    # Symmetry can replace the factorisation, and some optimal rates are as symmetric as the costs.
    if resistances_tractable(
        view.nodes, view.ends[view.usable], 1 / view.positive_cost[view.usable]
    ):
        return None
    return FILL_IN_REASON.format(nodes=view.nodes)


def unevaluated_note(view: NetworkView) -> tuple[str, ...]:
    """Return a note for the answer if its objective is too expensive to compute, or else none."""
    if view.objective not in NEEDS_FACTORS:
        return ()
    reason = refuses_fill_in(view)
    if reason is None:
        return ()
    return (f"`{view.objective}` of the plan was not computed: {reason}.",)


def refuses_objective(objective: str) -> str | None:
    """Refuse edge selection and synchronous weights."""
    if objective == "edge_selection":
        return "edges are chosen, not rates"
    if objective not in RATE_OBJECTIVES:
        return "it plans rates, not weights for synchronous averaging"
    return None
