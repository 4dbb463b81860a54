"""Warm start: maps a plan and its certificate to a changed graph by node and edge names.

A study of link or node failures tries the mapped pair before it solves again. Any embedding and any
non-negative dual variables give a valid bound, so the mapping affects only how tight it is.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.gossip_rates.evaluation.violations import matching_violations
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan
from planner.models.gossip_rates.proofs.bounds import lagrangian_terms, minimax_scale
from planner.models.gossip_rates.proofs.branch_tree import (
    LEAF,
    NO_EMBEDDING,
    BranchTree,
    Subproblem,
    edge_contributions,
    is_infeasible,
    root_subproblem,
    subproblem_bound,
)
from planner.models.gossip_rates.proofs.certificate import (
    CasesCertificate,
    DualCertificate,
    GossipCertificate,
    LeastCertificate,
    MessagesCertificate,
    PiecesCertificate,
)
from planner.models.gossip_rates.view import NetworkView


def carry_over(
    old: GossipRates,
    new: GossipRates,
    plan: GossipPlan | None,
    certificate: GossipCertificate | None,
) -> tuple[GossipPlan | None, GossipCertificate | None]:
    """Return plan and certificate with the nodes and edges of the changed instance.

    Removed nodes and edges are dropped. A new edge gets rate zero, and a new node is embedded at
    the mean of its neighbours. The certificate still claims its old value, so the caller must
    evaluate the plan and recompute the bound.
    """
    mapping = _IndexMap(old, new)
    if plan is not None and _plan_fits(old.view, plan):
        before = plan
        plan = _map_plan(mapping, before)
        if isinstance(plan, RatesPlan) and isinstance(before, RatesPlan):
            plan = _rescale_to_default_budget(old, new, before, plan)
    if certificate is not None and not certificate._is_transferable:
        return plan, None
    if certificate is not None and _proof_fits(old.view, certificate):
        if isinstance(certificate, CasesCertificate):
            certificate = _map_branch_certificate(mapping, certificate)
        else:
            certificate = _map_certificate(mapping, certificate)
    return plan, certificate


def _rescale_to_default_budget(
    old: GossipRates, new: GossipRates, before: RatesPlan, after: RatesPlan
) -> RatesPlan:
    """Return the rates scaled to their previous total cost, if the user gave no budget.

    The default total of 1 is only a normalisation. Under an explicit budget the rates stay as they
    are, even if they violate it.
    """
    implicit = all(one.budget.total is None and one.view.total is not None for one in (old, new))
    cost = float(new.view.cost @ after.rate)
    if not implicit or new.objective in SYNCHRONOUS or cost <= 0:
        return after
    share = float(old.view.cost @ before.rate) / cost
    if abs(share - 1) <= COMBINATORIAL:
        return after
    return after.model_copy(update={"rate": after.rate * share, "calls": after.calls * share})


def _plan_fits(view: NetworkView, plan: GossipPlan) -> bool:
    if isinstance(plan, MatchingPlan):
        return not any(matching_violations(view, plan))
    indices = (plan.dropped >= 0) & (plan.dropped < view.edges)
    fits = plan.rate.shape == (view.edges,) and len(plan.calls) in (0, view.edges)
    return fits and bool(indices.all())


def _proof_fits(view: NetworkView, proof: GossipCertificate) -> bool:
    """Return whether every column has one entry per node or edge of the old network."""
    values = dict(proof)
    if isinstance(proof, CasesCertificate):
        return proof.points.size > 0 and len(proof.points) % view.nodes == 0
    by_node = [values[name] for name in ("points", "positive", "negative") if name in values]
    duals = [values.get(name, ()) for name in ("node_price", "clock_price", "nic_price")]
    by_node += [dual for dual in duals if len(dual)]
    by_edge = [values[name] for name in ("theta", "reference") if name in values]
    indices = [values[name] for name in ("side", "set_node", "members") if name in values]
    start = values.get("set_start", np.zeros(0, dtype=np.int64))
    sets = len(values.get("set_price", ()))
    offsets_match = (
        len(start) == sets + 1 and start[-1] == len(values["set_node"]) and start[0] == 0
    )
    return (
        all(len(column) == view.nodes for column in by_node)
        and all(len(column) == view.edges for column in by_edge)
        and all(((nodes >= 0) & (nodes < view.nodes)).all() for nodes in indices)
        and (not sets or bool(offsets_match and (np.diff(start) >= 0).all()))
    )


class _IndexMap:
    """The old index of each node and edge of the new graph, or -1 if it was added."""

    def __init__(self, old: GossipRates, new: GossipRates) -> None:
        old_names, names = old.topology.names(), new.topology.names()
        self.view: NetworkView = new.view
        self.nodes, self.edges = old.view.nodes, old.view.edges
        old_nodes = [old_names.find(name) for name in names[0 : len(names)]]
        self.node = np.array(
            [-1 if place is None else place for place in old_nodes], dtype=np.int64
        )
        old_ends = np.sort(self.node[new.view.ends], axis=1)
        known = old_ends[:, 0] >= 0
        size = old.view.nodes
        key = old.view.ends[:, 0] * size + old.view.ends[:, 1]
        wanted = np.where(known, old_ends[:, 0] * size + old_ends[:, 1], -1)
        place = np.minimum(np.searchsorted(key, wanted), max(len(key) - 1, 0))
        hit = known & (key[place] == wanted) if len(key) else known & False
        self.edge: IntArray = np.where(hit, place, -1)
        kept, source = np.flatnonzero(self.edge >= 0), self.edge[self.edge >= 0]
        # Duals scaled by the largest ratio remain dual feasible on every surviving edge.
        before, after = old.view, new.view
        self.duration_ratio = _max_ratio(before.duration[source], after.duration[kept])
        self.cost_ratio = _max_ratio(before.cost[source], after.cost[kept])

    def inverted(self, old_index: IntArray, count: int) -> IntArray:
        """Return the new index of each of `count` old items, or -1 if it was removed."""
        new_index = np.full(count, -1, dtype=np.int64)
        kept = np.flatnonzero(old_index >= 0)
        new_index[old_index[kept]] = kept
        return new_index


def _max_ratio(before: FloatArray, after: FloatArray) -> float:
    """Return the largest ratio of an old value to its new one, or 1 if there is none."""
    known = after > 0
    return float((before[known] / after[known]).max()) if known.any() else 1.0


def _map_plan(mapping: _IndexMap, plan: GossipPlan) -> GossipPlan:
    if isinstance(plan, MatchingPlan):
        old_count = int(plan.edge.max()) + 1 if len(plan.edge) else 0
        new_index = mapping.inverted(
            mapping.edge, max(old_count, int(mapping.edge.max(initial=-1)) + 1)
        )
        edge = new_index[plan.edge]
        matching = np.repeat(np.arange(len(plan.share)), np.diff(plan.start))[edge >= 0]
        start = np.append(0, np.cumsum(np.bincount(matching, minlength=len(plan.share))))
        return plan.model_copy(update={"edge": edge[edge >= 0], "start": start.astype(np.int64)})
    rate = _reindex(mapping.edge, plan.rate)
    dropped = np.flatnonzero(np.isin(mapping.edge, plan.dropped))
    calls = plan.calls
    if len(calls):
        # Where the ends have changed places, the calls of the other direction come first.
        is_reversed = np.diff(mapping.node[mapping.view.ends], axis=1)[:, 0] < 0
        calls = _reindex(mapping.edge, calls)
        calls = np.where(is_reversed, rate - calls, calls)
    return plan.model_copy(update={"rate": rate, "dropped": dropped, "calls": calls})


def _map_certificate(mapping: _IndexMap, proof: GossipCertificate) -> GossipCertificate | None:
    values = dict(proof)
    for name in ("points", "positive", "negative"):
        if name in values:
            values[name] = _map_embedding(mapping, values[name])
    values |= _map_node_duals(mapping, values)
    if "reference" in values:
        values |= _map_edge_multipliers(mapping, values)
    if isinstance(proof, DualCertificate):
        values |= {
            "total_price": proof.total_price * mapping.cost_ratio,
            **_map_odd_sets(mapping, proof),
        }
    if isinstance(proof, PiecesCertificate):
        values["side"] = np.flatnonzero(np.isin(mapping.node, proof.side))
    if isinstance(proof, LeastCertificate) and proof.node is not None:
        kept = np.flatnonzero(mapping.node == proof.node)
        if not len(kept):
            return None
        values["node"] = int(kept[0])
    if isinstance(proof, LeastCertificate) and len(proof.members):
        # A set that loses a node is no odd set any more.
        values["members"] = np.flatnonzero(np.isin(mapping.node, proof.members))
    if isinstance(proof, MessagesCertificate):
        values["beta"] = _best_beta(mapping.view, proof.model_copy(update=values))
    return proof.model_copy(update=values)


def _map_branch_certificate(mapping: _IndexMap, proof: CasesCertificate) -> CasesCertificate | None:
    """Return the branch-and-bound certificate with its edges and embeddings mapped."""
    embeddings = proof.points.reshape(-1, mapping.nodes, proof.points.shape[-1])
    points = np.concatenate([_map_embedding(mapping, embedding) for embedding in embeddings])
    new_index = mapping.inverted(mapping.edge, mapping.edges)
    tree = _map_branch_tree(mapping.view, new_index, BranchTree(proof.branch, proof.place, points))
    if tree is None:
        return None
    return proof.model_copy(
        update={"branch": tree.branch, "place": tree.place, "points": tree.points}
    )


def _map_node_duals(mapping: _IndexMap, values: dict[str, FloatArray]) -> dict[str, FloatArray]:
    """Return the reindexed duals of the nodes, adjusted for changed exchange durations."""
    scales = {"node_price": mapping.duration_ratio, "clock_price": 1.0, "nic_price": 1.0}
    return {
        name: _reindex(mapping.node, values[name]) * scale
        for name, scale in scales.items()
        if len(values.get(name, ()))
    }


def _best_beta(view: NetworkView, proof: MessagesCertificate) -> float:
    """Return the beta that gives the multipliers their best bound, the old one if there is none."""
    terms = lagrangian_terms(
        view, proof.points, proof.theta, proof.reference, dense=proof.inverse == "whole"
    )
    if terms is None or view.objective != "fewest_messages":
        return proof.beta
    stretch, square = terms.stretch, terms.sensitivity / terms.rate / terms.rate
    cost = view.cost[view.usable]
    return minimax_scale(stretch[view.usable] / cost, square[view.usable] / cost)


def _map_edge_multipliers(
    mapping: _IndexMap, values: dict[str, FloatArray]
) -> dict[str, FloatArray]:
    """Return reference rates and multipliers; a new edge gets the mean rate and no multiplier.

    A reference may be any positive rates.
    """
    usable, rate = mapping.view.usable, _reindex(mapping.edge, values["reference"])
    mean = float(rate[rate > 0].mean()) if (rate > 0).any() else 1.0
    mapped = {"reference": np.where(usable, np.where(rate > 0, rate, mean), 0.0)}
    if "theta" in values:
        mapped["theta"] = np.where(usable, _reindex(mapping.edge, values["theta"]), 0.0)
    return mapped


def _reindex(old_index: IntArray, column: FloatArray) -> FloatArray:
    """Return the old values in the new order, with zero for added items."""
    if not len(column):
        return np.zeros(len(old_index))
    return np.where(old_index >= 0, column[np.maximum(old_index, 0)], 0.0)


def _map_embedding(mapping: _IndexMap, points: FloatArray) -> FloatArray:
    known = mapping.node >= 0
    mapped = np.where(known[:, None], points[np.maximum(mapping.node, 0)], 0.0)
    if known.all():
        return mapped
    # The mean of its neighbours keeps a new node's edges short, and so the bound tight.
    total, count = np.zeros_like(mapped), np.zeros(len(mapped))
    for a, b in (mapping.view.ends.T, mapping.view.ends.T[::-1]):
        np.add.at(total, a, np.where(known[b][:, None], mapped[b], 0.0))
        np.add.at(count, a, known[b].astype(float))
    return np.where(known[:, None], mapped, total / np.maximum(count, 1)[:, None])


def _map_odd_sets(mapping: _IndexMap, proof: DualCertificate) -> dict[str, FloatArray | IntArray]:
    """Return the odd sets that have lost no node, with their duals."""
    if not len(proof.set_price):
        return {}
    old_count = int(max(mapping.node.max(), proof.set_node.max())) + 1
    new_index = mapping.inverted(mapping.node, old_count)
    sets = np.split(new_index[proof.set_node], proof.set_start[1:-1])
    intact = [place for place, nodes in enumerate(sets) if (nodes >= 0).all()]
    lengths = [len(sets[place]) for place in intact]
    nodes = np.concatenate([sets[place] for place in intact]) if intact else np.zeros(0, np.int64)
    return {
        "set_price": proof.set_price[intact] * mapping.duration_ratio,
        "set_start": np.append(0, np.cumsum(lengths)).astype(np.int64),
        "set_node": nodes.astype(np.int64),
    }


def _map_branch_tree(view: NetworkView, new_index: IntArray, tree: BranchTree) -> BranchTree | None:
    """Return the branch-and-bound tree for the changed graph, or `None` if it is malformed.

    `new_index` maps old edges to new ones (-1: removed); the embeddings are already mapped. If a
    branching edge is now removed, forbidden or mandatory, only the matching subtree is kept. A leaf
    that has become feasible gets the embedding with the tightest bound.
    """
    if len(tree.branch) != len(tree.place) or view.max_edges is None:
        return None
    leaves = _LeafEmbeddings(view, tree.points)
    branch, place = [], []
    stack: list[Subproblem | None] = [root_subproblem(view)]
    for edge, old in zip(tree.branch.tolist(), tree.place.tolist(), strict=True):
        if not stack or not LEAF <= edge < len(new_index):
            return None
        subproblem = stack.pop()
        if edge == LEAF:
            if subproblem is not None:
                branch.append(LEAF)
                place.append(leaves.index_for(subproblem, old))
            continue
        if subproblem is None:
            # This node lies in a discarded subtree, so its children are discarded too.
            stack += [None, None]
            continue
        new_edge = int(new_index[edge])
        if new_edge < 0 or subproblem.excluded[new_edge]:
            stack += [subproblem, None]
        elif subproblem.included[new_edge]:
            stack += [None, subproblem]
        else:
            branch.append(new_edge)
            place.append(NO_EMBEDDING)
            stack += [subproblem.without(new_edge), subproblem.with_edge(new_edge)]
    return None if stack else BranchTree(np.array(branch), np.array(place), tree.points)


class _LeafEmbeddings:
    """The stored embeddings, from which each leaf takes the one that bounds it."""

    def __init__(self, view: NetworkView, points: FloatArray) -> None:
        self.view = view
        embeddings = points.reshape(-1, view.nodes, points.shape[-1])
        self.size = embeddings[0].size if len(embeddings) else 0
        self.contributions = [edge_contributions(view, embedding) for embedding in embeddings]

    def index_for(self, subproblem: Subproblem, old: int) -> int:
        """Return the index of a leaf's embedding: its old one, or else the tightest."""
        if is_infeasible(self.view, subproblem):
            return NO_EMBEDDING
        if old != NO_EMBEDDING:
            return old
        bound = [
            np.inf
            if contribution is None
            else subproblem_bound(subproblem, contribution, self.size)
            for contribution in self.contributions
        ]
        return int(np.argmin(bound)) if bound else NO_EMBEDDING
