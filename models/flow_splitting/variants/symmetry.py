"""Canonical form of an instance up to permuting leaves and spines and scaling all rates.

Studies use it to solve isomorphic cases once, such as the failures of different spines. `canonical`
sorts the leaves and spines by colour refinement (Weisfeiler and Leman 1968), in which a switch's
colour is a hash of its links' rates and its neighbours' colours. The key is the digest of the
instance in that order. `rename` then maps a plan and its certificate between instances of one key.

The traffic of a step is either listed flow by flow (`Flows`), or an all-to-all that only lists its
ranks (`AllPairs`).

Equal keys imply isomorphic instances; a missed isomorphism only costs a solve.
"""

import hashlib
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.costs.nic_time import phase_times
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Step, Traffic
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, AggregatedPlan, ExplicitPlan, FlowPlan
from planner.models.flow_splitting.plans.splitmix import mixed
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate, MetricProof
from planner.models.topologies.fabrics.arrays import Fabric

REFINEMENT_ROUNDS = 2
"""Rounds of colour refinement; fewer can only miss isomorphisms."""
MAX_FLOWS = 200_000
"""Listed flows up to which sorting them is cheap compared with a solve."""


@dataclass(frozen=True, eq=False)
class Numbering:
    """The leaves and spines of an instance in canonical order, and its highest rate.

    `leaves[i]` is the leaf at the canonical position i, and likewise for `spines`.
    """

    leaves: IntArray
    spines: IntArray
    orders: tuple[IntArray, ...]
    """For each step, its flows in canonical order, or its ranks if it is all-to-all."""
    is_pairs: tuple[bool, ...]
    """For each step, whether it is an all-to-all whose flows are not listed."""
    rate: float


def canonical(instance: FlowSplitting) -> tuple[str, Numbering] | None:
    """Return a key shared by isomorphic instances, and this instance's canonical numbering.

    Only a plain leaf-spine fabric with few enough flows has a key. The result is otherwise `None`.

    Suboptimal plans are reused too. The key therefore covers every input that can affect a search,
    and not only the inputs that determine the optimum.
    """
    view = instance.view
    fabric = view.fabric
    traffics = [step.traffic for step in view.steps]
    listed_flows = sum(len(traffic) for traffic in traffics if isinstance(traffic, Flows))
    if fabric is None or listed_flows > MAX_FLOWS:  # A general graph has no `fabric`.
        return None
    if (
        fabric.has_cores_or_planes
        or view.limits  # A plan could exceed a budget of subflows.
        or instance.topology.forwarding is not None  # The switches' tables are given.
        or instance.pin  # The user has fixed some routes.
        or instance.constraints
    ):
        return None

    # rates[leaf, spine, link] has the uplinks and then the downlinks, relative to the fastest link.
    rates = np.concatenate([fabric.up, fabric.down], axis=2)
    max_rate = float(rates.max()) or 1.0
    rates = rates / max_rate
    leaves, spines = _refine_colours(rates, traffics)

    # If switches have one next hop per target, `workload.routes` says whether some targets may be
    # left to ECMP. Otherwise, `splitting` says how a flow may be divided.
    routing_mode = instance.workload.routes if view.per_target else view.splitting

    # Hash the settings and the network. Scaling all rates by a factor divides all times by it, so
    # rates are divided by `max_rate` and times are multiplied by it. `fabric.nic` is the rate of a
    # NIC if it has a limit, and `scale_up_time` the time of a step's traffic within servers.
    header = (
        rates.shape,
        None if fabric.nic is None else fabric.nic / max_rate,
        routing_mode,
        instance.is_infiniband,
        instance.limits,
        [(step.repeat, len(step.traffic), step.scale_up_time * max_rate) for step in view.steps],
    )
    key = hashlib.sha256(repr(header).encode() + rates[np.ix_(leaves, spines)].tobytes())

    # Hash the traffic of each step, sorted by the canonical positions of its leaves.
    leaf_position = np.argsort(leaves)
    orders = []
    for step in view.steps:
        columns = _traffic_columns(fabric, step, leaf_position, max_rate)
        order = np.argsort(columns[0], kind="stable")
        orders.append(order)
        for column in columns:
            key.update(column[order].tobytes())
        if step.phases:
            key.update((phase_times(view, step) * max_rate).tobytes())

    is_pairs = tuple(isinstance(traffic, AllPairs) for traffic in traffics)
    return key.hexdigest(), Numbering(leaves, spines, tuple(orders), is_pairs, max_rate)


def _traffic_columns(
    fabric: Fabric, step: Step, leaf_position: IntArray, max_rate: float
) -> list[NDArray[Any]]:
    """Return the attributes of a step's flows (or of its ranks, in an all-to-all) as columns.

    The first column identifies their leaves by canonical position, and serves as the sort key.
    The attributes `server` and `job` are `None` for traffic that does not depend on them.
    """
    traffic = step.traffic
    columns: list[NDArray[Any]]
    if isinstance(traffic, AllPairs):
        columns = [leaf_position[traffic.leaf], np.full(len(traffic.leaf), traffic.size)]
        if traffic.server is not None:
            columns.append(traffic.server)
    else:
        leaf_pair = (
            leaf_position[traffic.source] * len(leaf_position) + leaf_position[traffic.target]
        )
        connections = np.broadcast_to(step.connections, len(leaf_pair))

        # A host is identified by its place below its leaf, which no permutation of leaves changes.
        # An end without a NIC has the host -1, and so reads the appended entry.
        place_of_host = np.append(fabric.host_place, -1)
        sender, receiver = traffic.nics
        sender_place, receiver_place = place_of_host[sender], place_of_host[receiver]
        columns = [leaf_pair, traffic.size, connections, sender_place, receiver_place]
        if traffic.job is not None and traffic.phase is not None:
            columns += [traffic.job, traffic.phase]

    # If the NICs differ, add the rate at each end; an end without a NIC reads the appended 0.
    if fabric.host_rate is not None:
        ends = traffic.nics if isinstance(traffic, Flows) else (traffic.host,)
        host_rate = np.append(fabric.host_rate / max_rate, 0.0)
        columns += [host_rate[hosts] for hosts in ends]
    return columns


def rename(
    plan: FlowPlan, certificate: BoundsCertificate, old: Numbering, new: Numbering
) -> tuple[FlowPlan, BoundsCertificate]:
    """Map a plan and its certificate to another instance with the same canonical key."""
    return _renamed_plan(plan, old, new), _renamed_certificate(certificate, old, new)


def _renamed_plan(plan: FlowPlan, old: Numbering, new: Numbering) -> FlowPlan:
    """Return the plan with its leaves, spines and flows renumbered.

    An aggregated plan has a row for each pair of leaves and spine, and an explicit plan a row for
    each subflow. A plan that only gives routing rules names no switch, and stays as it is.
    """
    new_leaf = _mapping(old.leaves, new.leaves)
    new_spine = _mapping(old.spines, new.spines)
    if isinstance(plan, AggregatedPlan):
        ends = {"source": new_leaf[plan.source], "target": new_leaf[plan.target]}
        return plan.model_copy(update={**ends, "spine": new_spine[plan.spine]})
    if not isinstance(plan, ExplicitPlan):
        return plan

    flow = plan.flow.copy()
    for step, is_pairs in enumerate(old.is_pairs):
        in_step = plan.step == step
        new_index = _mapping(old.orders[step], new.orders[step])
        if is_pairs:
            flow[in_step] = _permute_pair_flows(new_index, flow[in_step])
        else:
            flow[in_step] = new_index[flow[in_step]]

    spine = np.where(plan.spine == LEFT_TO_ECMP, LEFT_TO_ECMP, new_spine[plan.spine])
    return plan.model_copy(update={"flow": flow, "spine": spine})


def _renamed_certificate(
    certificate: BoundsCertificate, old: Numbering, new: Numbering
) -> BoundsCertificate:
    """Return the certificate with its times scaled to the new rates, and its switches renumbered.

    Only a metric proof refers to switches: it assigns each leaf and each spine to a class.
    """
    factor = old.rate / new.rate
    old_leaf = _mapping(new.leaves, old.leaves)
    old_spine = _mapping(new.spines, old.spines)

    proofs = []
    for proof in certificate.steps:
        update: dict[str, Any] = {"value": factor * proof.value}
        if isinstance(proof, MetricProof):
            update["leaf_class"] = proof.leaf_class[old_leaf]
            update["spine_class"] = proof.spine_class[old_spine]
        proofs.append(proof.model_copy(update=update))

    # The certificate also bounds the number of subflows of any plan that finishes by the time
    # `parts_at`, so that time is scaled too.
    parts_at = None if certificate.parts_at is None else factor * certificate.parts_at
    update = {"value": factor * certificate.value, "steps": tuple(proofs), "parts_at": parts_at}
    return certificate.model_copy(update=update)


def _refine_colours(rates: NDArray[np.float64], steps: list[Traffic]) -> tuple[IntArray, IntArray]:
    """Return the leaves and the spines, each sorted by colour, given rates[leaf, spine, link].

    A colour is a 64-bit hash. `mixed` hashes each entry, and a sum of hashes does not depend on the
    order of its terms. Adding an index before hashing makes the position count.
    """
    leaf_count, _, links_per_pair = rates.shape

    # The colour of a leaf's links to a spine hashes the bit patterns of their rates.
    link_index = np.arange(links_per_pair, dtype=np.uint64)
    link_colour = mixed(rates.view(np.uint64) + link_index).sum(axis=2)  # [leaf, spine]

    # Reordering the leaves also reorders the traffic, so it is tried only if the traffic may be
    # symmetric. Otherwise all leaves keep the colour 0, and the stable sort keeps their order.
    leaf_colour = np.zeros(leaf_count, dtype=np.uint64)
    if all(_may_be_symmetric(traffic, leaf_count) for traffic in steps):
        # A leaf's initial colour is its number of ranks in the last all-to-all. Ignoring the other
        # steps is safe: colours only choose the order, and the key covers all traffic.
        for traffic in steps:
            if isinstance(traffic, AllPairs):
                leaf_colour = traffic.ranks_per_leaf(leaf_count).astype(np.uint64)

        # Each spine hashes its links with the colours of their leaves, and each leaf then does the
        # same with the colours of its spines.
        for _ in range(REFINEMENT_ROUNDS):
            spine_colour = mixed(link_colour + leaf_colour[:, None]).sum(axis=0)
            leaf_colour = leaf_colour + mixed(link_colour + spine_colour).sum(axis=1)
    leaves = np.argsort(leaf_colour, kind="stable")

    # A spine's final colour hashes its links together with the positions of their leaves. Spines of
    # one colour thus have the same rates to every leaf, and their order does not matter.
    leaf_position = np.arange(leaf_count, dtype=np.uint64)
    spine_colour = mixed(link_colour[leaves] + leaf_position[:, None]).sum(axis=0)
    return leaves, np.argsort(spine_colour, kind="stable")


def _may_be_symmetric(traffic: Traffic, leaves: int) -> bool:
    """Return whether the traffic may be invariant under permutations of the leaves."""
    # Traffic that also depends on servers, on relays within a server or on jobs is not tried.
    if isinstance(traffic, AllPairs):
        return traffic.server is None
    if traffic.relay is not None or traffic.job is not None:
        return False

    # Listed flows qualify if they look like an all-to-all: equal, and enough for every leaf pair.
    # `equal_size` is `None` if sizes differ.
    may_cover_all_pairs = len(traffic.crossing_ids) >= leaves * (leaves - 1)
    return may_cover_all_pairs and traffic.equal_size is not None


def _mapping(old: IntArray, new: IntArray) -> IntArray:
    """Return the permutation that maps old[i] to new[i]."""
    image = np.empty_like(old)
    image[old] = new
    return image


def _permute_pair_flows(new_rank: IntArray, flow: IntArray) -> IntArray:
    """Return the numbers of all-to-all flows after each rank r has become new_rank[r]."""
    # A flow's number is source * (ranks - 1) + position, where the position is the target's index
    # among the ranks other than the source.
    others = len(new_rank) - 1
    source, position = np.divmod(flow, others)
    target = np.where(position >= source, position + 1, position)

    source, target = new_rank[source], new_rank[target]
    position = np.where(target > source, target - 1, target)
    return np.asarray(source * others + position)
