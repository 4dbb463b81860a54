"""Running-time model of plan verification, for which methods reserve part of their time limit.

Verifying a plan recomputes its objective from the graph's Laplacian: the second eigenvalue
lambda_2, the effective resistances, or the whole spectrum. Sparse algorithms take time in
proportion to the nodes plus the edges. Dense ones, and sparse factorisations that fill in, take
time in proportion to the cube of the nodes. The coefficients are rough.
"""

from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill, is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import DENSE_DEGREE, DENSE_SOLVE_NODES
from planner.models.gossip_rates.laplacian.mixing import FULL_SPECTRUM_NODES
from planner.models.gossip_rates.laplacian.symmetries import orbits
from planner.models.gossip_rates.view import NetworkView

# Seconds per node and per edge of a sparse graph.
IO_SECONDS = 4e-6  # To load and save a plan.
EIGENVALUE_SECONDS = 5e-6  # For lambda_2.
RESISTANCE_SECONDS = 7e-6  # For the effective resistances of all edges.

# Seconds per node cubed.
INVERSE_SECONDS = 2e-10  # For a dense inverse.
FILL_IN_SECONDS = 5e-12  # For a sparse factorisation with heavy fill-in.
SPECTRUM_SECONDS = 1e-10  # For all eigenvalues of a dense matrix.


def spectral_seconds(view: NetworkView, *, resistances: bool) -> float:
    """Estimate the seconds for lambda_2 and, with `resistances`, for those of all edges too."""
    size = view.nodes + view.edges
    if not resistances:
        return EIGENVALUE_SECONDS * size

    # The evaluator inverts the whole Laplacian if the graph is small, or medium-sized and dense.
    is_small = view.nodes <= DENSE_SOLVE_NODES
    is_medium = view.nodes <= 4 * DENSE_SOLVE_NODES
    is_dense = view.edges > DENSE_DEGREE * view.nodes
    if is_small or (is_medium and is_dense):
        return EIGENVALUE_SECONDS * size + INVERSE_SECONDS * float(view.nodes) ** 3
    return (EIGENVALUE_SECONDS + RESISTANCE_SECONDS) * size + _fill_in_seconds(view)


def trace_seconds(view: NetworkView) -> float:
    """Estimate the seconds for the total resistance, from the trace of the inverse Laplacian."""
    if view.nodes <= DENSE_SOLVE_NODES:
        return INVERSE_SECONDS * float(view.nodes) ** 3
    return RESISTANCE_SECONDS * (view.nodes + view.edges) + _fill_in_seconds(view)


def _fill_in_seconds(view: NetworkView) -> float:
    """Estimate the seconds that heavy fill-in adds; none if no factorisation is attempted."""
    if not has_heavy_fill(view.nodes, view.ends) or is_unfactorisable(view.nodes, view.ends):
        return 0.0

    # If symmetries divide the edges into a few orbits, the evaluator solves one system per orbit
    # and needs no factorisation. The rates are not known yet, so 1 / cost stands in for them: good
    # rates have the same symmetries as the costs.
    is_symmetric = orbits(view.nodes, view.ends, 1 / view.positive_cost) is not None
    return 0.0 if is_symmetric else FILL_IN_SECONDS * float(view.nodes) ** 3


def verification_seconds(view: NetworkView) -> float:
    """Estimate the seconds that it takes to evaluate a plan and to write it."""
    size = view.nodes + view.edges
    io_seconds = IO_SECONDS * size

    if view.objective == "edge_selection":
        # Most edges are not selected. They are only read, which counts as a quarter of the I/O.
        mandatory_edges = int((view.min_rate > 0).sum())
        selected_edges = min(view.edges, (view.max_edges or 0) + mandatory_edges)
        return io_seconds / 4 + (IO_SECONDS + EIGENVALUE_SECONDS) * (view.nodes + selected_edges)

    if view.objective in SYNCHRONOUS:
        # The plan's weights may need the whole spectrum at any size. The Metropolis weights, with
        # which they are compared, need it only up to `FULL_SPECTRUM_NODES`.
        spectrum_work = view.nodes**3 + min(view.nodes, FULL_SPECTRUM_NODES) ** 3
        return io_seconds + SPECTRUM_SECONDS * spectrum_work

    if view.objective == "total_resistance":
        return io_seconds + EIGENVALUE_SECONDS * size + trace_seconds(view)

    needs_resistances = view.objective in ACCELERATED
    return io_seconds + spectral_seconds(view, resistances=needs_resistances)
