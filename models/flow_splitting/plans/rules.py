"""Closed-form link loads of static routing rules: rotation, source-mod-k and destination-mod-k.

With s spines, flow t of n between leaves i and j takes spine (t + n ((j - i) mod L)) mod s under
`rotation`; i and j count the L leaves that take part. At any leaf the sums run over n, ..., n L - 1
exactly once, upwards and downwards, so that link k carries as many flows as there are numbers
congruent to k among them: the same on every leaf, and never more than one flow apart.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Traffic, crosses_fabric
from planner.models.flow_splitting.plan import Rule
from planner.models.topologies.fabrics.arrays import Fabric


def why_inapplicable(rule: Rule, fabric: Fabric, traffic: Traffic) -> str | None:
    """Return why a rule cannot be applied to a step, or `None` if it can."""
    if rule.rule == "local":
        return "traffic crosses the fabric" if crosses_fabric(traffic) else None
    if fabric.lanes > 1:
        return "the rule does not choose among parallel links"
    if rule.spines is not None and rule.spines > fabric.spines:
        return f"the rule needs {rule.spines} spines and the fabric has {fabric.spines}"
    if rule.rule == "rotation":
        return None if _flows_per_pair(fabric, traffic) else "the pairs of leaves differ in flows"
    if isinstance(traffic, Flows) and (_deciding_hosts(rule, traffic) < 0).any():
        return (
            f"some flows {'start' if rule.rule == 'source_index' else 'end'} at a leaf as a whole"
        )
    return None


def _deciding_hosts(rule: Rule, flows: Flows) -> IntArray:
    """Return the host whose index selects the spine, for each flow that leaves its leaf."""
    return (flows.source_host if rule.rule == "source_index" else flows.target_host)[flows.crosses]


def rule_loads(rule: Rule, fabric: Fabric, traffic: Traffic) -> tuple[FloatArray, FloatArray]:
    """Return load[leaf, spine] upwards and downwards of a rule that can be applied.

    Takes time in the number of hosts, not of flows, for all-pairs traffic, and hardly more for
    equal flows under `rotation`.
    """
    if rule.rule == "local":
        zeros = np.zeros((fabric.leaves, fabric.spines))
        return zeros, zeros
    size = traffic.size if isinstance(traffic, AllPairs) else traffic.equal_size
    if rule.rule == "rotation" and size is not None:
        return _rotation_loads(rule, fabric, traffic, size)
    if isinstance(traffic, Flows):
        return _listed_loads(rule, fabric, traffic)
    # All-pairs traffic is symmetric, so deciding by the target exchanges the two directions.
    up, down = _source_index_loads(rule, fabric, traffic)
    return (down, up) if rule.rule == "target_index" else (up, down)


def rule_spines(rule: Rule, fabric: Fabric, traffic: Flows) -> IntArray:
    """Return the spine of each flow that leaves its leaf, in the order of `traffic.crosses`."""
    flows, spines = traffic.crosses, rule.spines or fabric.spines
    if rule.rule == "local" or not len(flows):
        return np.zeros(len(flows), dtype=np.int64)
    if rule.rule != "rotation":
        return fabric.host_place[_deciding_hosts(rule, traffic)] % spines
    source, target = traffic.source[flows], traffic.target[flows]
    used = _leaves_in_use(traffic)
    leaf_index = np.zeros(fabric.leaves, dtype=np.int64)
    leaf_index[used] = np.arange(len(used))
    i, j = leaf_index[source], leaf_index[target]
    pair = i * len(used) + j
    order = np.argsort(pair, kind="stable")
    per_pair = np.bincount(pair)
    index_in_pair = np.empty(len(flows), dtype=np.int64)
    index_in_pair[order] = np.arange(len(flows)) - np.repeat(
        np.cumsum(per_pair) - per_pair, per_pair
    )
    spine: IntArray = (index_in_pair + int(per_pair.max()) * ((j - i) % len(used))) % spines
    return spine


def _flows_per_pair(fabric: Fabric, traffic: Traffic) -> int | None:
    """Return n where every ordered pair of the leaves in use has n flows, else `None`."""
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(fabric.leaves)
        ranks = ranks[ranks > 0]
        return int(ranks[0]) ** 2 if (ranks == ranks[0]).all() else None
    source, target, _ = traffic.crossing
    used = _leaves_in_use(traffic)
    counts = np.bincount(source * fabric.leaves + target)
    counts = counts[counts > 0]
    if len(counts) != len(used) * (len(used) - 1) or not len(counts):
        return None
    return int(counts[0]) if (counts == counts[0]).all() else None


def _leaves_in_use(traffic: Flows) -> IntArray:
    """Return the leaves that send or receive, in order."""
    sent, received = traffic.degrees
    return np.union1d(np.flatnonzero(sent), np.flatnonzero(received))


def _rotation_loads(
    rule: Rule, fabric: Fabric, traffic: Traffic, size: float
) -> tuple[FloatArray, FloatArray]:
    if isinstance(traffic, AllPairs):
        used = np.flatnonzero(traffic.ranks_per_leaf(fabric.leaves))
        flows = _flows_per_pair(fabric, traffic) or 0
    else:
        used = _leaves_in_use(traffic)
        flows = len(traffic.crosses) // (len(used) * (len(used) - 1))
    leaves, spines = len(used), rule.spines or fabric.spines
    spine = np.arange(spines)

    def residue_counts(end: int) -> IntArray:
        """Count the numbers from 0 to `end` - 1 that are congruent to each spine."""
        return (end - spine + spines - 1) // spines

    load = np.zeros((fabric.leaves, fabric.spines))
    load[used, :spines] = (residue_counts(flows * leaves) - residue_counts(flows)) * size
    return load, load


def _source_index_loads(
    rule: Rule, fabric: Fabric, traffic: AllPairs
) -> tuple[FloatArray, FloatArray]:
    """Return uplink and downlink load[leaf, spine] of all-to-all traffic under source-mod-k."""
    spines = rule.spines or fabric.spines
    spine = fabric.host_place[traffic.host] % spines
    senders = np.zeros((fabric.leaves, fabric.spines), dtype=np.int64)
    np.add.at(senders, (traffic.leaf, spine), 1)
    ranks = traffic.ranks_per_leaf(fabric.leaves)[:, None]
    up = senders * (len(traffic.host) - ranks)
    down = ranks * (senders.sum(axis=0) - senders)
    return up.astype(np.float64) * traffic.size, down.astype(np.float64) * traffic.size


def _listed_loads(rule: Rule, fabric: Fabric, traffic: Flows) -> tuple[FloatArray, FloatArray]:
    spine, size = rule_spines(rule, fabric, traffic), traffic.size[traffic.crosses]
    loads = [
        sum_by(leaf[traffic.crosses] * fabric.spines + spine, size, fabric.leaves, fabric.spines)
        for leaf in (traffic.source, traffic.target)
    ]
    return loads[0], loads[1]
