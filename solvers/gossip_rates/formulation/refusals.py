"""The instances that the SDP does not cover, and the general-purpose solvers that can hold it."""

from planner.models.gossip_rates.input.fields import ACCELERATED
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.formulation.scaling import MAX_DENSE, needs_scs

MAX_NODES, MAX_EDGES = 400, 2_000
MAX_RESISTANCES = 160
"""Most edges for a general-purpose solver, if each pair of edges has a second-order cone."""


def refuses(instance: GossipRates, *, needs_clarabel: bool = True) -> str | None:
    """Return why the program is not built, or is too large for Clarabel; else `None`."""
    view = instance.view
    if view.objective == "edge_selection":
        return "choosing edges is for `select_edges`"
    if view.is_matching:
        return "rounds of matchings are for `matching_rounds`"

    is_large = view.nodes > MAX_NODES or view.edges > MAX_EDGES
    if is_large or (needs_clarabel and general_backends(view) is not None):
        return f"{view.nodes} nodes and {view.edges} edges are too many; use `newton`"
    return None


def general_backends(view: NetworkView) -> tuple[str, ...] | None:
    """Return the solvers of CVXPY that can hold the program; `None` for both Clarabel and SCS."""
    if view.objective in ACCELERATED and view.edges > MAX_RESISTANCES:
        return ()
    if view.objective == "total_resistance" and view.nodes > MAX_DENSE:
        return ()
    return ("scs",) if needs_scs(view) else None
