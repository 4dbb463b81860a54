"""SDP relaxation of edge selection: maximise lambda_2 with each edge selected fractionally.

Fractions lie in [0, 1] and sum to at most the number of edges to select (Ghosh and Boyd 2006). Each
dual iterate of the interior-point method is an embedding that bounds all integral selections.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.gossip_rates.proofs.branch_tree import (
    Subproblem,
    component_count,
    edge_contributions,
    subproblem_bound,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.dual_solutions import gram_factor
from planner.solvers.gossip_rates.search.exact.interior_point import follow_central_path
from planner.solvers.gossip_rates.search.exact.programs import rates_model

NODE_GAP, ROOT_GAP = 2e-3, 1e-7
"""Relative gaps to which relaxations are solved: within the tree, and at its root."""
EXTRACTION_GAP = 0.1
"""Duality gap below which embeddings are extracted."""
GIVE_UP_RATIO = 1.02
"""Ratio of the primal value to the cutoff at which the attempt to prune is abandoned."""
RANK_TOLERANCE = 1e-5
"""Dimensions of the embedding with less than this relative variance are dropped."""


@dataclass(slots=True)
class Relaxation:
    """A fractional selection, with the best dual solution found."""

    share: FloatArray
    """How much of each edge is taken, between 0 and 1, (m,)."""
    points: FloatArray | None = None
    """The embedding that gives `bound`, shape (n, r)."""
    bound: float = np.inf


def solve_relaxation(
    view: NetworkView,
    subproblem: Subproblem,
    cutoff: float,
    gap: float = NODE_GAP,
    stop: Callable[[], bool] = lambda: False,
) -> Relaxation | None:
    """Return the relaxation of a subproblem, or `None` if it has no interior point.

    The solve stops early once the bound reaches `cutoff`, or clearly never will.
    """
    max_rate = np.where(subproblem.excluded, 0.0, view.max_rate)
    relaxed = replace(
        view,
        objective="fastest_mixing",
        min_rate=np.where(subproblem.included, view.max_rate, 0.0),
        max_rate=max_rate,
        max_edges=subproblem.count,
    )
    if subproblem.count <= 0 or component_count(view.nodes, view.ends[relaxed.usable]) > 1:
        return None
    try:
        model = rates_model(relaxed)
    except CapabilityError:
        return None
    if model is None or model.eigenvalue is None:
        return None
    eigenvalue, used = model.eigenvalue, model.used
    barrier_degree = sum(cone.size for cone in model.program.cones)
    best = Relaxation(np.zeros(view.edges))

    def on_iterate(z: FloatArray, mu: float) -> bool:
        rate, tau = z[:-1], float(z[-1])
        duality_gap = mu * barrier_degree / tau
        if duality_gap > EXTRACTION_GAP:
            return stop()
        best.share[used] = np.clip(rate / tau / max_rate[used], 0.0, 1.0)
        points = gram_factor(eigenvalue.dual)
        size = (points * points).sum(axis=0)
        points = points[:, size > RANK_TOLERANCE * size.max()] if gap > ROOT_GAP else points
        contribution = edge_contributions(view, points)
        if (
            contribution is not None
            and (bound := subproblem_bound(subproblem, contribution, points.size)) < best.bound
        ):
            best.points, best.bound = points, bound
        # The fractional selection attains lambda_2 >= 1 / tau, so no bound can be lower.
        return (
            best.bound <= cutoff
            or duality_gap <= gap
            or stop()
            or (gap > ROOT_GAP and 1 / tau > GIVE_UP_RATIO * cutoff)
        )

    follow_central_path(model.program, on_iterate)
    return best
