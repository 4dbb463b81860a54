"""Symmetry reduction: optimal rates with one variable per class of equivalent edges.

A plan gives each edge of a network a rate of gossip exchanges, within a budget on their total cost.
The problems are convex, so some optimum is constant on the orbits of the graph's automorphism group
(Boyd, Diaconis, Parrilo and Xiao 2009). This module chooses between two searches:

- The interior-point method on a small program with one rate per class (`reduced_search`).
- A one-dimensional search for the share of the budget that each of two classes gets. It is the only
  choice for large graphs, and for the objective `total_resistance`.

Both give a certificate (proof) for the full graph. Its bound is verified, and is thus valid even if
the classes are not true orbits.
"""

from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.check import bound_of
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.refusals import RATE_OBJECTIVES, refuses_limits
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.incumbent import objective_of
from planner.solvers.gossip_rates.search.large import unfolding
from planner.solvers.gossip_rates.search.symmetric.edge_classes import edge_classes, min_class_count
from planner.solvers.gossip_rates.search.symmetric.reduced_search import solve_reduced
from planner.solvers.gossip_rates.search.symmetric.two_classes.best_share import best_share
from planner.solvers.gossip_rates.search.symmetric.two_classes.detection import two_classes

MAX_NODES = 1_200
"""Size limit of the reduced program, whose matrices are dense with one row per node."""
MAX_CLASSES = 60
MAX_ENTRIES = 40_000_000
"""Limit on classes times nodes squared, since each class needs such a matrix."""


def refuses(instance: GossipRates) -> str | None:
    """Return why symmetry reduction does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective not in RATE_OBJECTIVES:
        return f"it does not support the objective `{view.objective}`"
    if (reason := refuses_limits(view)) is not None:  # Any limit besides the total cost.
        return reason

    if _needs_two_classes(view):
        if two_classes(view) is not None:
            return None
        return (
            f"above {MAX_NODES:,} nodes, and for `total_resistance`, it supports only two "
            "classes of edges"
        )

    # A cheap lower bound on the number of classes rules out most irregular graphs.
    if (minimum := min_class_count(view)) > MAX_CLASSES:
        return f"there are at least {minimum:,} classes of edges; use `newton` or `unfolding`"
    count = class_count(view)
    if count > MAX_CLASSES or count * view.nodes**2 > MAX_ENTRIES:
        return f"there are {count:,} classes of edges; use `newton` or `unfolding`"
    return None


def class_count(view: NetworkView) -> int:
    """Return how many classes of edges there are."""
    return int(edge_classes(view).max()) + 1


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the best rates that are equal on classes, and a proof for all rates."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    with blas_threads(run.budget.workers):
        if _needs_two_classes(instance.view):
            return _solve_two_classes(instance, run)
        return solve_reduced(instance.view, run)


def _needs_two_classes(view: NetworkView) -> bool:
    return view.nodes > MAX_NODES or view.objective == "total_resistance"


def _solve_two_classes(instance: GossipRates, run: Run) -> Answer:
    """Return the best rates for two classes, or fall back to a general method if that fails."""
    view = instance.view
    class_of_edge = two_classes(view)
    assert class_of_edge is not None, "other networks are refused"

    # The search must end early enough for two verifications: `bound_of` below, and that of the
    # answer. `deadline.ended_by` will name the limit that stopped it, if any.
    deadline = run.part(recheck=2 * verification_seconds(view))
    try:
        rate_at_unit_cost, proof = best_share(view, class_of_edge, deadline)
    except ArithmeticError:
        # The search could not separate two eigenspaces. `unfolding` needs no symmetry.
        return unfolding.solve(instance, run)

    total_budget = view.total or 1.0
    rate = rate_at_unit_cost * total_budget
    bound = bound_of(view, proof)  # `None` if the certificate proves nothing.

    # The total resistance may be left with a gap to its lower bound: the classes are heuristic,
    # and the bound is inaccurate if one class gets almost no budget. The method `newton`, which
    # has one rate per edge, can close that gap.
    is_total_resistance = view.objective == "total_resistance"
    may_use_newton = is_total_resistance and not deadline.ended_by and not newton.refuses(instance)
    if may_use_newton:
        objective = objective_of(view, rate)
        if bound is None or objective is None or objective > bound * (1 + run.budget.gap):
            return newton.solve(instance, run)

    return Answer(
        plan=RatesPlan(rate=rate),
        certificate=None if bound is None else proof.model_copy(update={"value": bound}),
        notes=(f"{view.edges:,} edges share 2 rates.",),
        stopped_by=deadline.ended_by,
        deterministic=deadline.ended_by is None,
    )
