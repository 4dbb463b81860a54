"""Bottleneck analysis: saturated workers and edges, largest resistances, and the Fiedler cut.

`explain` tells the user what limits a plan of gossip rates, in three parts:

1. The budgets and rate limits that the plan uses in full.
2. For accelerated gossip, the edges of largest effective resistance, which enters the objective.
3. The cut between the positive and negative entries of the Fiedler vector. That eigenvector of the
   Laplacian is the disagreement between workers that decays most slowly.

Each helper returns a `Reason`, or `None` if it has nothing to report. `rate` has one entry per
edge, and `used` holds the indices of the edges with a positive rate. `view` is the instance as
arrays, in which a budget that does not apply is `None`.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Reason
from planner.models.gossip_rates.evaluation.constraints import nic_loads, node_loads
from planner.models.gossip_rates.evaluation.objectives import MAX_SPARSE_NODES, matching_rates
from planner.models.gossip_rates.evaluation.slow_links import edge_names
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.resistances.per_edge import resistances
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.proofs.certificate import GossipCertificate, MessagesCertificate
from planner.models.gossip_rates.view import NetworkView

REASONS = {
    "binding-worker": (
        "Workers at their limit of concurrent exchanges, or of their NIC (`planner explain`).",
        "the hub of a star",
    ),
    "binding-total": (
        "The exchanges use the whole of `budget.total`.",
        "the default of one exchange per second",
    ),
    "binding-edge": (
        "Edges at their maximum rate, or with the largest effective resistance.",
        "a bridge",
    ),
    "slowest-cut": (
        "The edges of the bottleneck cut, across which consensus is slowest.",
        "the bridge of a barbell",
    ),
}

BINDING_TOLERANCE = 1e-6
"""Relative distance from a limit at which it counts as met."""
MIN_MULTIPLIER_SHARE = 0.01
"""An edge is named if its resistance constraint has this share of all Lagrange multipliers."""
MAX_NAMED = 6
"""Entities that are named; the others are counted."""

_SCALING = "Raising this limit speeds up averaging in proportion, until another one binds."


def explain(
    instance: GossipRates, plan: GossipPlan, certificate: GossipCertificate | None
) -> list[Reason]:
    """Return the binding constraints of a plan, followed by its bottleneck cut.

    The list is empty for the objectives of synchronous gossip, which have no budget. It is also
    empty for very large graphs, and for plans that leave the graph disconnected.
    """
    view = instance.view
    if view.objective in SYNCHRONOUS or view.nodes > MAX_SPARSE_NODES:
        return []

    # A plan gives either the rate of each edge, or rounds of matchings from which these follow.
    rate = matching_rates(view, plan) if isinstance(plan, MatchingPlan) else plan.rate
    used = np.flatnonzero(rate > 0)
    connectivity, vector = fiedler(view.nodes, view.ends[used], rate[used])
    if connectivity <= 0:
        return []

    limits = []
    for check in (_spent_budget, _saturated_workers, _saturated_nics, _edges_at_limit):
        if reason := check(instance, rate):
            limits.append(reason)
    if len(limits) == 1 and _scales_all_rates(instance, limits[0].constraint):
        limits[0] = limits[0].model_copy(update={"message": f"{limits[0].message} {_SCALING}"})

    reasons: list[Reason | None] = [*limits]
    is_accelerated = view.objective in ("fewest_messages", "gradient_rate")
    if is_accelerated:
        reasons.append(_most_resistive_edges(instance, rate, used, certificate))
    reasons.append(_fiedler_cut(instance, used, vector))
    return [reason for reason in reasons if reason is not None]


def _scales_all_rates(instance: GossipRates, field: str) -> bool:
    """Return whether all rates can rise in proportion to a field, if it alone is binding."""
    # This objective chooses edges, which then run at their maximum rates.
    if instance.objective == "edge_selection":
        return False

    # `clock` limits how often a worker calls a peer. It is not checked here, and may bind too.
    if instance.budget.clock:
        return False

    # `budget.node` is the default limit on a worker's concurrent exchanges. A worker with its own
    # `concurrency` keeps that limit when the default rises.
    workers = getattr(instance.topology, "workers", ())
    has_worker_overrides = any(worker.concurrency for worker in workers)
    return field == "budget.total" or (field == "budget.node" and not has_worker_overrides)


def _spent_budget(instance: GossipRates, rate: FloatArray) -> Reason | None:
    view = instance.view
    if view.total is None or view.cost @ rate < view.total * (1 - BINDING_TOLERANCE):
        return None
    message = "The exchanges use the whole budget."
    return Reason(
        code="binding-total", constraint="budget.total", where="all links", message=message
    )


def _saturated_workers(instance: GossipRates, rate: FloatArray) -> Reason | None:
    view, names = instance.view, instance.topology.names()
    if view.concurrency is None:
        return None
    saturated = np.flatnonzero(node_loads(view, rate) >= view.concurrency * (1 - BINDING_TOLERANCE))
    if not len(saturated):
        return None
    return Reason(
        code="binding-worker",
        constraint="budget.matching" if view.is_matching else "budget.node",
        where=_listed([names[node] for node in saturated.tolist()]),
        message="These workers are always at their limit of concurrent exchanges.",
    )


def _saturated_nics(instance: GossipRates, rate: FloatArray) -> Reason | None:
    names = instance.topology.names()
    saturated = np.flatnonzero(nic_loads(instance.view, rate) >= 1 - BINDING_TOLERANCE)
    where = _listed([names[node] for node in saturated.tolist()])
    if not where:
        return None
    return Reason(
        code="binding-worker",
        constraint="topology.workers.nic_rate",
        where=where,
        message="The NICs of these workers are saturated.",
    )


def _edges_at_limit(instance: GossipRates, rate: FloatArray) -> Reason | None:
    view = instance.view
    # An edge with the maximum rate 0 is not `usable`, and is not reported as saturated.
    has_limit = (view.max_rate < NO_LIMIT) & view.usable
    saturated = np.flatnonzero(has_limit & (rate >= view.max_rate * (1 - BINDING_TOLERANCE)))
    if not len(saturated):
        return None

    # `budget.link` limits every edge to one exchange at a time.
    return Reason(
        code="binding-edge",
        constraint="budget.link" if instance.budget.link else "topology.edges",
        where=_listed(edge_names(instance, saturated)),
        message="These links are at their maximum rate.",
    )


def _most_resistive_edges(
    instance: GossipRates, rate: FloatArray, used: IntArray, proof: GossipCertificate | None
) -> Reason | None:
    """Name the edges whose effective resistance limits the objective, bridges first."""
    view = instance.view
    resistance = resistances(view.nodes, view.ends[used], rate[used])

    # A certificate's `theta` holds the Lagrange multiplier of each edge's resistance constraint,
    # which ranks the edges by importance. Without one, take the edges of largest resistance. In
    # both cases, `binding` holds positions in `used`.
    if isinstance(proof, MessagesCertificate) and len(proof.theta) == view.edges:
        multiplier = proof.theta[used]
        order = np.argsort(-multiplier, kind="stable")
        is_significant = multiplier[order] >= MIN_MULTIPLIER_SHARE * proof.theta.sum()
        binding = order[is_significant]
    else:
        binding = np.flatnonzero(resistance >= resistance.max() * (1 - BINDING_TOLERANCE))
    if not len(binding):
        return None

    # Rate times resistance is 1 exactly where no other path joins both ends.
    is_bridge = resistance[binding] * rate[used[binding]] >= 1 - BINDING_TOLERANCE
    bridges = int(is_bridge.sum())
    binding = binding[np.argsort(~is_bridge, kind="stable")]

    bridge_note = ""
    if bridges:
        which = "first is a bridge" if bridges == 1 else f"first {bridges} are bridges"
        bridge_note = f" The {which}, with no alternative path."
    return Reason(
        code="binding-edge",
        constraint="topology.edges",
        where=_listed(edge_names(instance, used[binding])),
        message=(
            "These links join the neighbours with the weakest connection (the largest effective "
            f"resistance), which limits the gradient steps.{bridge_note}"
        ),
    )


def _fiedler_cut(instance: GossipRates, used: IntArray, vector: FloatArray) -> Reason | None:
    """Name the edges across which the Fiedler vector changes sign."""
    view: NetworkView = instance.view
    side = vector > 0
    crossing = used[side[view.ends[used, 0]] != side[view.ends[used, 1]]]
    smaller = int(min(side.sum(), (~side).sum()))
    return Reason(
        code="slowest-cut",
        constraint="topology.edges",
        where=_listed(edge_names(instance, crossing)),
        message=(
            f"Only these links carry exchanges between the two groups that agree last, of "
            f"{smaller} and {view.nodes - smaller} workers."
        ),
    )


def _listed(words: list[str]) -> str:
    more = f" and {len(words) - MAX_NAMED} more" if len(words) > MAX_NAMED else ""
    return ", ".join(words[:MAX_NAMED]) + more
