"""SDP relaxation of edge selection: maximise lambda_2 with each edge selected fractionally.

lambda_2 is the algebraic connectivity of the selected edges, each at its maximum rate. In the
relaxation, the fractions lie in [0, 1] and sum to at most the number of edges to select (Ghosh and
Boyd 2006). Each dual iterate of the interior-point method is an embedding of the nodes, whose
Rayleigh quotient bounds lambda_2 of all integral selections from above.

Branch and bound solves this relaxation for each subproblem of its tree. The graph has n nodes and
m edges, and an embedding has r dimensions.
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
    """The selected fraction of each edge, between 0 and 1, shape (m,)."""
    points: FloatArray | None = None
    """The embedding that gives `bound`, shape (n, r); `None` if none was found."""
    bound: float = np.inf
    """An upper bound on lambda_2 of every selection in the subproblem."""


def solve_relaxation(
    view: NetworkView,
    subproblem: Subproblem,
    cutoff: float,
    gap: float = NODE_GAP,
    stop: Callable[[], bool] = lambda: False,
) -> Relaxation | None:
    """Return the relaxation of a subproblem, or `None` if it has no interior point.

    Parameters
    ----------
    view
        The network.
    subproblem
        The edges that branching has `included` or `excluded`, and the `count` of further edges that
        may be selected.
    cutoff
        The bound that would prune the subproblem. The solve ends once it reaches this bound or,
        except at the root, once it clearly never will.
    gap
        The relative duality gap at which the solve ends; `ROOT_GAP` marks the root.
    stop
        Polled at each iterate, to end the solve early.
    """
    # An included edge is fixed at its maximum rate, and an excluded one at zero.
    max_rate = np.where(subproblem.excluded, 0.0, view.max_rate)
    relaxed = replace(
        view,
        objective="fastest_mixing",
        min_rate=np.where(subproblem.included, view.max_rate, 0.0),
        max_rate=max_rate,
        max_edges=subproblem.count,
    )

    # There is nothing to relax if no edge is left to select, or if the edges that are not excluded
    # leave the graph disconnected.
    if subproblem.count <= 0 or component_count(view.nodes, view.ends[relaxed.usable]) > 1:
        return None

    # `rates_model` raises if there is no interior point, and returns `None` if the included edges
    # alone exceed a budget.
    try:
        model = rates_model(relaxed)
    except CapabilityError:
        return None
    if model is None or model.eigenvalue is None:
        return None

    # `eigenvalue` is the matrix inequality on lambda_2, and `used` has the edge of each variable.
    eigenvalue, used = model.eigenvalue, model.used
    barrier_degree = model.program.barrier_degree
    is_below_root = gap > ROOT_GAP
    best = Relaxation(np.zeros(view.edges))

    def on_iterate(z: FloatArray, mu: float) -> bool:
        """Update `best` from the iterate z at barrier parameter mu; return whether to stop."""
        # The program minimises tau, subject to lambda_2 >= 1 for the rates times tau. The iterate
        # holds these scaled rates, and then tau.
        scaled_rate, tau = z[:-1], float(z[-1])

        # Each of the `barrier_degree` pairs of a slack and a multiplier adds mu to the duality gap
        # on average, and dividing by tau makes the gap relative.
        duality_gap = mu * barrier_degree / tau
        if duality_gap > EXTRACTION_GAP:
            return stop()
        best.share[used] = np.clip(scaled_rate / tau / max_rate[used], 0.0, 1.0)

        # The dual of the matrix inequality is the Gram matrix of the embedding, `points` (n, r).
        points = gram_factor(eigenvalue.dual)
        if is_below_root:
            # The certificate stores an embedding for every pruned subproblem, so keep these small.
            variance = (points * points).sum(axis=0)
            points = points[:, variance > RANK_TOLERANCE * variance.max()]
        # The Rayleigh quotient of the embedding is a sum of one contribution per selected edge.
        contribution = edge_contributions(view, points)
        if contribution is not None:
            bound = subproblem_bound(subproblem, contribution, size=points.size)
            if bound < best.bound:
                best.points = points
                best.bound = bound

        # No bound can be lower than the value 1 / tau of the fractional selection. Once that is
        # clearly above the cutoff, further iterations cannot prune the subproblem.
        cannot_prune = is_below_root and 1 / tau > GIVE_UP_RATIO * cutoff
        return best.bound <= cutoff or duality_gap <= gap or stop() or cannot_prune

    follow_central_path(model.program, on_iterate)
    return best
