"""Lower bounds on the time of a step: degree (cut), counting and metric (LP dual) bounds.

- Degree: no NIC, leaf or pair of leaves can exceed the total rate of its links.
- Counting: in time T, a link of rate c carries at most floor(T c / D) unsplittable flows of size D.
- Metric: give each link e of rate c_e a length l_e, and let d_f be the length of the shortest path
  of flow f, whose size is D_f. Then T >= sum_f D_f d_f / sum_e c_e l_e.

A step's NIC time is the time that the busiest NIC needs. The topology is either a Clos fabric
(`view.fabric`) or a general graph (`view.network`); the other of the two is `None`. All bounds are
rounded down.
"""

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.costs.constraints.cuts import ruled_cut_bound
from planner.models.flow_splitting.costs.counting import GroupKey, group_time, groups_by_tier
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Step
from planner.models.flow_splitting.proofs.certificate import (
    CountingProof,
    DegreeProof,
    RuledCutProof,
)
from planner.models.flow_splitting.proofs.degree import degree_bound, nic_bound
from planner.models.flow_splitting.proofs.metric import (
    arc_metric,
    fabric_metric,
    route_metric,
    widest_time,
)
from planner.models.flow_splitting.proofs.pairs import pair_time
from planner.models.flow_splitting.proofs.subflow_count import subflow_bound
from planner.models.flow_splitting.view import View

__all__ = [
    "arc_metric_bound",
    "best_simple_proof",
    "counting_bound",
    "degree_bound",
    "metric_bound",
    "subflow_bound",
]


def counting_bound(view: View, step: Step) -> float:
    """Return the counting bound for unsplittable flows, over all leaves and pairs of leaves.

    On graphs it includes the time of each flow on its widest path. It is at least the degree bound,
    and equal to it if flows may be split. See `proofs.counting`.
    """
    time = degree_bound(view, step)
    if view.splitting != "whole":  # "whole" means that flows are unsplittable.
        return time

    # A group is the flows that must cross one set of links, such as the uplinks of a leaf.
    # `group_time` and `pair_time` take the bound so far, and return one that is at least as high.
    seen: set[GroupKey] = set()
    for groups in groups_by_tier(view, step):
        for group, _occurrences in groups:
            key = group.key  # Groups with the same key give the same bound.
            if key not in seen:
                seen.add(key)
                time = group_time(group, time)

    if view.network is not None and isinstance(step.traffic, Flows):
        return max(time, widest_time(view.network, step.traffic))
    return time if view.fabric is None else pair_time(view.fabric, step.traffic, time)


def metric_bound(
    view: View,
    step: Step,
    up: FloatArray,
    down: FloatArray,
    leaf_class: IntArray,
    spine_class: IntArray,
) -> float:
    """Return the larger of the NIC time and the metric bound; see `fabric_metric`.

    Links share a length if their leaves have the same leaf_class[leaf], and their spines the same
    spine_class[spine]. `up` and `down` hold the non-negative length[leaf class, spine class] of
    uplinks and downlinks.

    Raises `ValueError` on graphs, and if no working link has a positive length.
    """
    if view.fabric is None:
        raise ValueError("a graph has lengths by arc, not by leaf and spine")
    bound = fabric_metric(view.fabric, step.traffic, (up, down), (leaf_class, spine_class))
    if bound is None:
        raise ValueError("no link that is up has a length above zero")
    return max(bound, nic_bound(view, step))


def arc_metric_bound(view: View, step: Step, length: FloatArray) -> float:
    """Return the larger of the NIC time and the metric bound of length[arc]; see `arc_metric`.

    Besides graphs, this serves the fabrics that need a length for every link (`has_route_lengths`):
    those with core switches, with parallel planes, or with flows whose path the user has pinned.
    Their arcs are the links as `Routes` numbers them.

    Raises `ValueError` on any other fabric, and if every length is zero.
    """
    whole = view.splitting == "whole"
    if view.fabric is not None and view.has_route_lengths:
        routes = Routes(view.fabric, step.flows, keeps_pins=True)
        return max(route_metric(routes, length, whole=whole), nic_bound(view, step))

    if view.network is None:
        raise ValueError("a fabric has lengths by leaf and spine, not by arc")
    bound = arc_metric(view.network, step.between_nodes, length, whole=whole)
    if bound is None:
        raise ValueError("no arc has a length above zero")
    return max(bound, nic_bound(view, step))


def best_simple_proof(view: View, step: Step) -> DegreeProof | CountingProof | RuledCutProof:
    """Return the strongest proof that needs neither search nor lengths, the simpler if equal."""
    degree = degree_bound(view, step)
    counting = counting_bound(view, step) if view.splitting == "whole" else degree
    ruled = ruled_cut_bound(view, step)
    if ruled > counting * (1 + COMBINATORIAL):
        return RuledCutProof(value=ruled)
    if counting > degree * (1 + COMBINATORIAL):  # The gain must exceed this relative tolerance.
        return CountingProof(value=counting)
    return DegreeProof(value=degree)
