"""Warm start: maps a plan and its certificate to a changed graph by node and edge names.

A study of link or node failures tries the mapped pair before it solves again. Any embedding and any
non-negative dual variables give a valid bound, so the mapping affects only how tight it is.

`_IndexMap` matches the nodes and edges of the two graphs, and every array is reindexed with it. The
kinds of certificate share field names, so they are mapped field by field.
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

_EMBEDDING_FIELDS = ("points", "positive", "negative")
"""The fields of certificates that have a point for each node."""
_NODE_DUAL_FIELDS = ("node_price", "clock_price", "nic_price")
"""The dual variables of each node's budgets; empty for a budget that the instance lacks."""
_EDGE_FIELDS = ("theta", "reference")
"""For each edge, the multiplier of its resistance, and the rate at which that is computed."""
_NODE_LIST_FIELDS = ("side", "set_node", "members")
"""The fields that list node indices."""


def carry_over(
    old: GossipRates,
    new: GossipRates,
    plan: GossipPlan | None,
    certificate: GossipCertificate | None,
) -> tuple[GossipPlan | None, GossipCertificate | None]:
    """Return plan and certificate with the nodes and edges of the changed instance.

    Removed nodes and edges are dropped. A new edge gets rate zero, and a new node is embedded at
    the mean of its neighbours. The certificate still claims its old value, so the caller must
    evaluate the plan and recompute the bound. A plan or certificate that does not fit the old
    instance is returned unchanged. A certificate that cannot be mapped becomes `None`.
    """
    mapping = _IndexMap(old, new)
    if plan is not None and _plan_fits(old.view, plan):
        if isinstance(plan, MatchingPlan):
            plan = _map_matchings(mapping, plan)
        else:
            plan = _rescale_to_default_budget(old, new, plan, _map_rates(mapping, plan))

    # A certificate is not transferable if it holds only for plans that drop certain slow links.
    # These links may be fast in the new graph, which verification would not notice.
    if certificate is None or not certificate._is_transferable:
        return plan, None
    if not _proof_fits(old.view, certificate):
        return plan, certificate
    if isinstance(certificate, CasesCertificate):
        return plan, _map_branch_certificate(mapping, certificate)
    return plan, _map_certificate(mapping, certificate)


def _rescale_to_default_budget(
    old: GossipRates, new: GossipRates, before: RatesPlan, after: RatesPlan
) -> RatesPlan:
    """Return the rates scaled to their previous total cost, if the user gave no budget.

    The default total of 1 is only a normalisation. Under an explicit budget the rates stay as they
    are, even if they violate it.
    """
    # The view has a total that the budget lacks only if the default was filled in.
    both_use_default = all(
        instance.budget.total is None and instance.view.total is not None for instance in (old, new)
    )
    new_cost = float(new.view.cost @ after.rate)
    if not both_use_default or new.objective in SYNCHRONOUS or new_cost <= 0:
        return after

    factor = float(old.view.cost @ before.rate) / new_cost
    if abs(factor - 1) <= COMBINATORIAL:
        return after
    return after.model_copy(update={"rate": after.rate * factor, "calls": after.calls * factor})


def _plan_fits(view: NetworkView, plan: GossipPlan) -> bool:
    """Return whether the arrays of a plan are well formed for the old network."""
    if isinstance(plan, MatchingPlan):
        return not any(matching_violations(view, plan))

    is_known_edge = (plan.dropped >= 0) & (plan.dropped < view.edges)
    shapes_match = plan.rate.shape == (view.edges,) and len(plan.calls) in (0, view.edges)
    return shapes_match and bool(is_known_edge.all())


def _proof_fits(view: NetworkView, proof: GossipCertificate) -> bool:
    """Return whether the arrays of a certificate are well formed for the old network."""
    if isinstance(proof, CasesCertificate):
        return proof.points.size > 0 and len(proof.points) % view.nodes == 0

    fields = dict(proof)
    by_node = [fields[name] for name in _EMBEDDING_FIELDS if name in fields]
    by_node += [fields[name] for name in _NODE_DUAL_FIELDS if len(fields.get(name, ()))]
    by_edge = [fields[name] for name in _EDGE_FIELDS if name in fields]
    node_lists = [fields[name] for name in _NODE_LIST_FIELDS if name in fields]
    return (
        all(len(column) == view.nodes for column in by_node)
        and all(len(column) == view.edges for column in by_edge)
        and all(((nodes >= 0) & (nodes < view.nodes)).all() for nodes in node_lists)
        and _odd_sets_fit(proof)
    )


def _odd_sets_fit(proof: GossipCertificate) -> bool:
    """Return whether the odd sets of a certificate are well formed, if it has any.

    These are sets of an odd number of nodes, each of which limits the edges of a matching. Set k
    has the dual `set_price[k]`, and the nodes `set_node[set_start[k] : set_start[k + 1]]`.
    """
    if not isinstance(proof, DualCertificate) or not len(proof.set_price):
        return True

    start = proof.set_start
    if len(start) != len(proof.set_price) + 1:
        return False
    covers_all_nodes = start[-1] == len(proof.set_node) and start[0] == 0
    return bool(covers_all_nodes and (np.diff(start) >= 0).all())


class _IndexMap:
    """Matches the nodes and edges of the new graph with those of the old one.

    Attributes
    ----------
    view
        The new graph.
    old_node, old_edge
        The old index of each new node and edge, or -1 if it was added.
    old_node_count, old_edge_count
        The size of the old graph.
    duration_ratio, cost_ratio
        The factors for the duals of budgets on durations and on costs; see `_dual_scale`.
    """

    def __init__(self, old: GossipRates, new: GossipRates) -> None:
        self.view: NetworkView = new.view
        self.old_node_count = old.view.nodes
        self.old_edge_count = old.view.edges

        old_names = old.topology.names()
        names = new.topology.names()
        old_nodes = [old_names.find(name) for name in names[0 : len(names)]]
        self.old_node = np.array(
            [-1 if node is None else node for node in old_nodes], dtype=np.int64
        )
        self.old_edge = _find_edges(old.view, self.old_node[new.view.ends])

        surviving = np.flatnonzero(self.old_edge >= 0)
        old_edge = self.old_edge[surviving]
        self.duration_ratio = _dual_scale(old.view.duration[old_edge], new.view.duration[surviving])
        self.cost_ratio = _dual_scale(old.view.cost[old_edge], new.view.cost[surviving])


def _find_edges(view: NetworkView, pairs: IntArray) -> IntArray:
    """Return the edge that joins each pair of nodes (k, 2); -1 if none does, or a node is -1."""
    if not view.edges:
        return np.full(len(pairs), -1, dtype=np.int64)

    # The edges of a view are sorted by the key low * n + high, which allows a binary search.
    edge_key = view.ends[:, 0] * view.nodes + view.ends[:, 1]
    low, high = np.sort(pairs, axis=1).T
    pair_key = np.where(low >= 0, low * view.nodes + high, -1)
    edge = np.minimum(np.searchsorted(edge_key, pair_key), view.edges - 1)
    return np.where(edge_key[edge] == pair_key, edge, -1)


def _new_indices(old_index: IntArray, old_count: int) -> IntArray:
    """Invert a map: return the new index of each old item, or -1 if it was removed."""
    new_index = np.full(old_count, -1, dtype=np.int64)
    surviving = np.flatnonzero(old_index >= 0)
    new_index[old_index[surviving]] = surviving
    return new_index


def _dual_scale(before: FloatArray, after: FloatArray) -> float:
    """Return the largest ratio of an edge's old use of a budget to its new one, or else 1.

    The dual of a budget charges each edge in proportion to its use, so an edge that has become
    twice as fast is charged half as much. Doubling the dual then keeps every charge at least as
    high as before, and so keeps the duals feasible.
    """
    known = after > 0
    return float((before[known] / after[known]).max()) if known.any() else 1.0


def _map_matchings(mapping: _IndexMap, plan: MatchingPlan) -> MatchingPlan:
    """Return the same matchings with the same shares, without the removed edges."""
    edge = _new_indices(mapping.old_edge, mapping.old_edge_count)[plan.edge]
    survives = edge >= 0

    # Matching k has the edges plan.edge[start[k] : start[k + 1]]; recount them without the removed.
    matching_of = np.repeat(np.arange(len(plan.share)), np.diff(plan.start))
    sizes = np.bincount(matching_of[survives], minlength=len(plan.share))
    start = np.append(0, np.cumsum(sizes))
    return plan.model_copy(update={"edge": edge[survives], "start": start.astype(np.int64)})


def _map_rates(mapping: _IndexMap, plan: RatesPlan) -> RatesPlan:
    """Return the plan in the new order of the edges, with a rate of zero on added ones."""
    rate = _reindex(mapping.old_edge, plan.rate)
    # `dropped` lists the indices of the edges that the plan removes from the network.
    dropped = np.flatnonzero(np.isin(mapping.old_edge, plan.dropped))

    calls = plan.calls
    if len(calls):
        # If workers have clocks, `calls` is the part of an edge's rate that its lower-numbered end
        # initiates. Where renumbering has swapped the two ends, it becomes the rest of the rate.
        old_first, old_second = mapping.old_node[mapping.view.ends].T
        calls = _reindex(mapping.old_edge, calls)
        calls = np.where(old_first > old_second, rate - calls, calls)
    return plan.model_copy(update={"rate": rate, "dropped": dropped, "calls": calls})


def _map_certificate(mapping: _IndexMap, proof: GossipCertificate) -> GossipCertificate | None:
    """Return the mapped certificate; `None` if it is about a single node that was removed."""
    if isinstance(proof, LeastCertificate):
        return _map_overloaded_nodes(mapping, proof)
    if isinstance(proof, PiecesCertificate):  # `side` is a set of nodes that no edge leaves.
        return proof.model_copy(update=dict(proof, side=_surviving_nodes(mapping, proof.side)))

    fields = dict(proof)
    for name in _EMBEDDING_FIELDS:
        if name in fields:
            fields[name] = _map_embedding(mapping, fields[name])

    fields |= _map_node_duals(mapping, fields)
    if "reference" in fields:
        fields |= _map_edge_multipliers(mapping, fields)
    if isinstance(proof, DualCertificate):
        fields["total_price"] = proof.total_price * mapping.cost_ratio
        fields |= _map_odd_sets(mapping, proof)
    if isinstance(proof, MessagesCertificate):
        fields["beta"] = _best_beta(mapping.view, proof.model_copy(update=fields))
    return proof.model_copy(update=fields)


def _map_overloaded_nodes(mapping: _IndexMap, proof: LeastCertificate) -> LeastCertificate | None:
    """Map a proof that the minimum rates overload one `node`, or a set of `members`."""
    fields = dict(proof)
    if proof.node is not None:
        matches = np.flatnonzero(mapping.old_node == proof.node)
        if not len(matches):
            return None
        fields["node"] = int(matches[0])
    if len(proof.members):
        fields["members"] = _surviving_nodes(mapping, proof.members)
    return proof.model_copy(update=fields)


def _surviving_nodes(mapping: _IndexMap, old_nodes: IntArray) -> IntArray:
    """Return the new indices of those old nodes that still exist."""
    return np.flatnonzero(np.isin(mapping.old_node, old_nodes))


def _map_branch_certificate(mapping: _IndexMap, proof: CasesCertificate) -> CasesCertificate | None:
    """Return the branch-and-bound certificate with its edges and embeddings mapped.

    It lists the nodes of its tree in preorder. `branch` has the edge that each branches on, and
    `place` the index of the embedding that bounds each leaf. `points` stacks all embeddings.
    """
    embeddings = proof.points.reshape(-1, mapping.old_node_count, proof.points.shape[-1])
    points = np.concatenate([_map_embedding(mapping, embedding) for embedding in embeddings])

    new_index = _new_indices(mapping.old_edge, mapping.old_edge_count)
    tree = _map_branch_tree(mapping.view, new_index, BranchTree(proof.branch, proof.place, points))
    if tree is None:
        return None
    return proof.model_copy(
        update={"branch": tree.branch, "place": tree.place, "points": tree.points}
    )


def _map_node_duals(mapping: _IndexMap, values: dict[str, FloatArray]) -> dict[str, FloatArray]:
    """Return the reindexed duals of the nodes, adjusted for changed exchange durations."""
    # Only the limit on concurrent exchanges (`node_price`) involves the durations.
    scales = {"node_price": mapping.duration_ratio, "clock_price": 1.0, "nic_price": 1.0}
    return {
        name: _reindex(mapping.old_node, values[name]) * scale
        for name, scale in scales.items()
        if len(values.get(name, ()))
    }


def _best_beta(view: NetworkView, proof: MessagesCertificate) -> float:
    """Return the parameter beta that gives the tightest lower bound on the number of messages.

    That bound is a constant divided by the largest (stretch / beta + sensitivity x beta) / cost of
    any edge. An edge's stretch is its squared length in the embedding. Its sensitivity is the fall
    of a weighted mean of the effective resistances, per unit of the edge's rate.

    For another objective, or if these terms cannot be computed, the old beta is kept.
    """
    terms = lagrangian_terms(
        view, proof.points, proof.theta, proof.reference, dense=proof.inverse == "whole"
    )
    if terms is None or view.objective != "fewest_messages":
        return proof.beta

    # `terms` is computed from rates that were divided by the largest one. Undo that scaling.
    largest_rate = terms.rate
    sensitivity = terms.sensitivity / largest_rate / largest_rate

    cost = view.cost[view.usable]
    return minimax_scale(terms.stretch[view.usable] / cost, sensitivity[view.usable] / cost)


def _map_edge_multipliers(
    mapping: _IndexMap, values: dict[str, FloatArray]
) -> dict[str, FloatArray]:
    """Return reference rates and multipliers; a new edge gets the mean rate and no multiplier.

    Any reference rates give a valid bound, if they are positive on exactly the usable edges.
    """
    usable = mapping.view.usable
    rate = _reindex(mapping.old_edge, values["reference"])
    mean = float(rate[rate > 0].mean()) if (rate > 0).any() else 1.0
    mapped = {"reference": np.where(usable, np.where(rate > 0, rate, mean), 0.0)}
    if "theta" in values:
        mapped["theta"] = np.where(usable, _reindex(mapping.old_edge, values["theta"]), 0.0)
    return mapped


def _reindex(old_index: IntArray, column: FloatArray) -> FloatArray:
    """Return the old values in the new order, with zero for added items."""
    if not len(column):
        return np.zeros(len(old_index))
    return np.where(old_index >= 0, column[np.maximum(old_index, 0)], 0.0)


def _map_embedding(mapping: _IndexMap, points: FloatArray) -> FloatArray:
    """Return one point per new node: its old point, or the mean of its surviving neighbours'."""
    survives = mapping.old_node >= 0
    mapped = np.where(survives[:, None], points[np.maximum(mapping.old_node, 0)], 0.0)
    if survives.all():
        return mapped

    # The mean of its neighbours keeps a new node's edges short, and so the bound tight.
    neighbour_sum = np.zeros_like(mapped)
    neighbour_count = np.zeros(len(mapped))
    first, second = mapping.view.ends.T
    for node, neighbour in ((first, second), (second, first)):
        np.add.at(neighbour_sum, node, mapped[neighbour])  # Added nodes are still at the origin.
        np.add.at(neighbour_count, node[survives[neighbour]], 1.0)

    neighbour_mean = neighbour_sum / np.maximum(neighbour_count, 1)[:, None]
    return np.where(survives[:, None], mapped, neighbour_mean)


def _map_odd_sets(mapping: _IndexMap, proof: DualCertificate) -> dict[str, FloatArray | IntArray]:
    """Return the odd sets that have lost no node, with their duals."""
    if not len(proof.set_price):
        return {}

    # The map from old to new indices must cover the surviving nodes and all nodes of the sets.
    old_count = int(max(mapping.old_node.max(), proof.set_node.max())) + 1
    new_index = _new_indices(mapping.old_node, old_count)
    sets = np.split(new_index[proof.set_node], proof.set_start[1:-1])

    intact = [index for index, nodes in enumerate(sets) if (nodes >= 0).all()]
    lengths = [len(sets[index]) for index in intact]
    nodes = np.concatenate([sets[index] for index in intact]) if intact else np.zeros(0, np.int64)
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

    # The stack has the subproblem of each old tree node still to come, or `None` to discard it.
    # Of two children, the one that includes the edge comes first, and so is pushed last.
    stack: list[Subproblem | None] = [root_subproblem(view)]
    for edge, old_embedding in zip(tree.branch.tolist(), tree.place.tolist(), strict=True):
        if not stack or not LEAF <= edge < len(new_index):
            return None
        subproblem = stack.pop()

        if edge == LEAF:
            if subproblem is not None:
                branch.append(LEAF)
                place.append(leaves.index_for(subproblem, old_embedding))
            continue
        if subproblem is None:
            # This node lies in a discarded subtree, so its children are discarded too.
            stack += [None, None]
            continue

        new_edge = int(new_index[edge])
        if new_edge < 0 or subproblem.excluded[new_edge]:
            stack += [subproblem, None]  # Keep only the child that excludes the edge.
        elif subproblem.included[new_edge]:
            stack += [None, subproblem]  # Keep only the child that includes it.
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
        # The number of coordinates of an embedding sets the rounding margin of its bounds. An
        # edge's contribution is its term in the Rayleigh quotient that bounds lambda_2.
        self.size = embeddings[0].size if len(embeddings) else 0
        self.contributions = [edge_contributions(view, embedding) for embedding in embeddings]

    def index_for(self, subproblem: Subproblem, old: int) -> int:
        """Return the index of a leaf's embedding: its old one, or else the tightest."""
        if is_infeasible(self.view, subproblem):
            return NO_EMBEDDING
        if old != NO_EMBEDDING:
            return old

        bounds = []
        for contribution in self.contributions:
            if contribution is None:
                bounds.append(np.inf)
            else:
                bounds.append(subproblem_bound(subproblem, contribution, self.size))
        return int(np.argmin(bounds)) if bounds else NO_EMBEDDING
