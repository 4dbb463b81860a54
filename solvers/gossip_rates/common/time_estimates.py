"""Running-time model of plan verification, for which methods reserve part of their time limit."""

from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill, is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import DENSE_DEGREE, DENSE_SOLVE_NODES
from planner.models.gossip_rates.laplacian.mixing import FULL_SPECTRUM_NODES
from planner.models.gossip_rates.laplacian.symmetries import orbits
from planner.models.gossip_rates.view import NetworkView

IO_SECONDS, EIGENVALUE_SECONDS, RESISTANCE_SECONDS = 4e-6, 5e-6, 7e-6
"""Per node and edge of a sparse graph: to load and save, for lambda_2, and for resistances."""
INVERSE_SECONDS, FILL_IN_SECONDS = 2e-10, 5e-12
"""Per node cubed: for a dense inverse, and for a factorisation with heavy fill-in."""
SPECTRUM_SECONDS = 1e-10
"""Seconds per node cubed for all eigenvalues of a dense matrix."""


def spectral_seconds(view: NetworkView, *, resistances: bool) -> float:
    """Return about how long the second eigenvalue takes, and the resistances of all edges."""
    size, cube = view.nodes + view.edges, float(view.nodes) ** 3
    if not resistances:
        return EIGENVALUE_SECONDS * size
    if view.nodes <= DENSE_SOLVE_NODES or (
        view.nodes <= 4 * DENSE_SOLVE_NODES and view.edges > DENSE_DEGREE * view.nodes
    ):
        return EIGENVALUE_SECONDS * size + INVERSE_SECONDS * cube
    return (EIGENVALUE_SECONDS + RESISTANCE_SECONDS) * size + _filled_seconds(view)


def trace_seconds(view: NetworkView) -> float:
    """Return about how long the total resistance takes."""
    size = view.nodes + view.edges
    if view.nodes <= DENSE_SOLVE_NODES:
        return INVERSE_SECONDS * float(view.nodes) ** 3
    return RESISTANCE_SECONDS * size + _filled_seconds(view)


def _filled_seconds(view: NetworkView) -> float:
    """Return the additional time that heavy fill-in causes."""
    if not has_heavy_fill(view.nodes, view.ends) or is_unfactorisable(view.nodes, view.ends):
        return 0.0
    # Good rates share the symmetries of the costs, which make a factorisation unnecessary.
    is_symmetric = orbits(view.nodes, view.ends, 1 / view.cost) is not None
    return 0.0 if is_symmetric else FILL_IN_SECONDS * float(view.nodes) ** 3


def verification_seconds(view: NetworkView) -> float:
    """Return about how long the evaluation of a plan and its writing will take."""
    writing = IO_SECONDS * (view.nodes + view.edges)
    if view.objective == "edge_selection":
        # Most edges are not selected, and are only read.
        chosen = min(view.edges, (view.max_edges or 0) + int((view.min_rate > 0).sum()))
        return writing / 4 + (IO_SECONDS + EIGENVALUE_SECONDS) * (view.nodes + chosen)
    if view.objective in SYNCHRONOUS:
        return writing + SPECTRUM_SECONDS * (
            view.nodes**3 + min(view.nodes, FULL_SPECTRUM_NODES) ** 3
        )
    if view.objective == "total_resistance":
        return writing + EIGENVALUE_SECONDS * (view.nodes + view.edges) + trace_seconds(view)
    needed = view.objective in ("fewest_messages", "gradient_rate")
    return writing + spectral_seconds(view, resistances=needed)
