"""Canonical form of an instance up to permuting leaves and spines and scaling all rates.

Studies use it to solve isomorphic cases once. Leaves and spines are sorted by colour refinement
(Weisfeiler and Leman 1968), and the key is the digest of the instance in that order. Equal keys
imply isomorphic instances; a missed isomorphism only costs a solve.
"""

import hashlib
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Step, Traffic
from planner.models.flow_splitting.plan import HASHED, AggregatedPlan, ExplicitPlan, FlowPlan
from planner.models.flow_splitting.plans.hashing import mixed
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate, MetricProof
from planner.models.topologies.fabrics.arrays import Fabric

REFINEMENT_ROUNDS = 2
MAX_FLOWS = 200_000
"""Listed flows up to which sorting them is cheap compared with a solve."""


@dataclass(frozen=True, eq=False)
class Numbering:
    """The leaves and spines of an instance in canonical order, and its highest rate."""

    leaves: IntArray
    spines: IntArray
    orders: tuple[IntArray, ...]
    """For each step, its flows in canonical order, or its ranks if it is all-to-all."""
    is_pairs: tuple[bool, ...]
    rate: float


def canonical(instance: FlowSplitting) -> tuple[str, Numbering] | None:
    """Return a key shared by isomorphic instances, and this instance's canonical numbering.

    `None` for graphs, fat-trees, planes among which a plan chooses, forwarding tables, budgets
    and pins. A plan with an open gap is reused too, so the key covers all that a search reads.
    """
    view, fabric = instance.view, instance.view.fabric
    steps = [step.traffic for step in view.steps]
    if fabric is None or sum(len(each) for each in steps if isinstance(each, Flows)) > MAX_FLOWS:
        return None
    if fabric.is_tiered or view.limits or instance.topology.forwarding is not None or instance.pin:
        return None
    links = np.concatenate([fabric.up, fabric.down], axis=2)
    rate = float(links.max()) or 1.0
    links = links / rate
    leaves, spines = _refine_colours(links, steps)
    position = np.argsort(leaves)
    nic = None if fabric.nic is None else fabric.nic / rate
    header = (
        links.shape,
        nic,
        instance.workload.routes if view.per_target else view.splitting,
        instance.is_infiniband,
        instance.limits,
        [(step.repeat, len(step.traffic), step.scale_up_time * rate) for step in view.steps],
    )
    key = hashlib.sha256(repr(header).encode() + links[np.ix_(leaves, spines)].tobytes())
    orders = []
    for step in view.steps:
        columns = _traffic_columns(fabric, step, position, rate)
        orders.append(np.argsort(columns[0], kind="stable"))
        for column in columns:
            key.update(column[orders[-1]].tobytes())
    is_pairs = tuple(isinstance(traffic, AllPairs) for traffic in steps)
    return key.hexdigest(), Numbering(leaves, spines, tuple(orders), is_pairs, rate)


def _traffic_columns(
    fabric: Fabric, step: Step, position: IntArray, rate: float
) -> list[NDArray[Any]]:
    """Return what distinguishes the flows or ranks of a step, first their leaves by `position`."""
    traffic = step.traffic
    columns: list[NDArray[Any]]
    if isinstance(traffic, AllPairs):
        columns = [position[traffic.leaf], np.full(len(traffic.leaf), traffic.size)]
        if traffic.server is not None:
            columns.append(traffic.server)
    else:
        pair = position[traffic.source] * len(position) + position[traffic.target]
        host_index = np.append(fabric.host_place, -1)
        columns = [pair, traffic.size, np.broadcast_to(step.connections, len(pair))]
        columns += [host_index[hosts] for hosts in traffic.nics]
        if traffic.job is not None:
            columns.append(traffic.job)
    if fabric.host_rate is not None:
        ends = traffic.nics if isinstance(traffic, Flows) else (traffic.host,)
        columns += [np.append(fabric.host_rate / rate, 0.0)[hosts] for hosts in ends]
    return columns


def rename(
    plan: FlowPlan, certificate: BoundsCertificate, old: Numbering, new: Numbering
) -> tuple[FlowPlan, BoundsCertificate]:
    """Map a plan and its certificate to another instance with the same canonical key."""
    leaf, spine = _mapping(old.leaves, new.leaves), _mapping(old.spines, new.spines)
    if isinstance(plan, AggregatedPlan):
        ends = {"source": leaf[plan.source], "target": leaf[plan.target]}
        plan = plan.model_copy(update={**ends, "spine": spine[plan.spine]})
    elif isinstance(plan, ExplicitPlan):
        flow = plan.flow.copy()
        for step, is_pairs in enumerate(old.is_pairs):
            in_step, image = plan.step == step, _mapping(old.orders[step], new.orders[step])
            flow[in_step] = (
                _permute_pair_flows(image, flow[in_step]) if is_pairs else image[flow[in_step]]
            )
        spines = np.where(plan.spine == HASHED, HASHED, spine[plan.spine])
        plan = plan.model_copy(update={"flow": flow, "spine": spines})
    factor, proofs = old.rate / new.rate, []
    for proof in certificate.steps:
        update: dict[str, Any] = {"value": factor * proof.value}
        if isinstance(proof, MetricProof):
            update["leaf_class"] = proof.leaf_class[np.argsort(leaf)]
            update["spine_class"] = proof.spine_class[np.argsort(spine)]
        proofs.append(proof.model_copy(update=update))
    parts_at = None if certificate.parts_at is None else factor * certificate.parts_at
    update = {"value": factor * certificate.value, "steps": tuple(proofs), "parts_at": parts_at}
    return plan, certificate.model_copy(update=update)


def _refine_colours(links: NDArray[np.float64], steps: list[Traffic]) -> tuple[IntArray, IntArray]:
    """Return leaves and spines sorted by colour; leaves move only under symmetric traffic."""
    link = mixed(links.view(np.uint64) + np.arange(links.shape[2], dtype=np.uint64)).sum(axis=2)
    leaf = np.zeros(len(links), dtype=np.uint64)
    if all(_may_be_symmetric(traffic, len(links)) for traffic in steps):
        for traffic in steps:
            if isinstance(traffic, AllPairs):
                leaf = traffic.ranks_per_leaf(len(links)).astype(np.uint64)
        for _ in range(REFINEMENT_ROUNDS):
            spine = mixed(link + leaf[:, None]).sum(axis=0)
            leaf = leaf + mixed(link + spine).sum(axis=1)
    leaves = np.argsort(leaf, kind="stable")
    # With the leaves in place, spines of one colour are interchangeable.
    spine = mixed(link[leaves] + np.arange(len(links), dtype=np.uint64)[:, None]).sum(axis=0)
    return leaves, np.argsort(spine, kind="stable")


def _may_be_symmetric(traffic: Traffic, leaves: int) -> bool:
    """Return whether the traffic may be invariant under permutations of the leaves."""
    if isinstance(traffic, AllPairs):
        return traffic.server is None
    if traffic.relay is not None or traffic.job is not None:
        return False
    return len(traffic.crosses) >= leaves * (leaves - 1) and traffic.equal_size is not None


def _mapping(old: IntArray, new: IntArray) -> IntArray:
    image = np.empty_like(old)
    image[old] = new
    return image


def _permute_pair_flows(rank: IntArray, flow: IntArray) -> IntArray:
    """Return the numbers of flows between all pairs after their ranks were renamed."""
    # Flow numbers skip the pair of a rank with itself.
    source, position = np.divmod(flow, len(rank) - 1)
    source, target = rank[source], rank[position + (position >= source)]
    return np.asarray(source * (len(rank) - 1) + target - (target > source))
