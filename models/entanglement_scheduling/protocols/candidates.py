"""Candidate protocols of a demand: generation on its routes, and Pareto filtering.

A protocol is a timed list of operations (generations on links, swaps and distillations) that makes
one entangled pair between two nodes. The scheduler chooses among a few candidates per demand, which
`find_candidates` computes in three steps:

1. On each route, run the protocol searches that `protocols.schemes` names: `published` or `pareto`.
   They see a route as a `Chain`, so routes with equal hardware share cached results.
2. Drop the protocols that miss the fidelity, exceed the period or do not fit the qubits.
3. Drop the dominated protocols, and keep a small, diverse subset of the rest.

The shape of a protocol says when it holds qubits of which pool. Pool 2v is the communication qubits
of node v, and pool 2v + 1 its storage qubits. Lanes are parallel copies of a protocol, which a
demand needs if one run per period delivers too few pairs.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS, Network
from planner.models.entanglement_scheduling.compiled.shape import Shape, max_lanes, peak_use
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD
from planner.models.entanglement_scheduling.plan import Link, Protocol
from planner.models.entanglement_scheduling.protocols.chain import (
    Chain,
    chain_of,
    network_of,
    nodes_on,
    on_path,
)
from planner.models.entanglement_scheduling.protocols.occupation import shape_of
from planner.models.entanglement_scheduling.protocols.pareto.search import pareto_protocols
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.published.search import published_protocol
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.protocols.routes import routes_of, shortest_paths
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import Scheme
from planner.models.entanglement_scheduling.protocols.validity import length_of

DOMINANCE_TOLERANCE = 1e-12
"""Differences in a criterion up to this are rounding errors, and count as ties."""
MAX_DISTILLED_LINKS = 3
"""On more links, the search for distillations is too slow for a trial or an alternative route."""


@dataclass(frozen=True, slots=True)
class CandidateProtocol:
    """One protocol for a demand, with its qubit reservations, fidelity and success probability."""

    protocol: Protocol
    shape: Shape
    quality: Quality
    path: tuple[int, ...]
    """Links, in order from the source."""
    scheme: str
    """`published` or `pareto`."""


def find_candidates(
    network: Network,
    source: int,
    target: int,
    min_fidelity: float,
    period: int,
    rules: Protocols = Protocols(),
    request: RateRequest | None = None,
) -> tuple[CandidateProtocol, ...]:
    """Return the candidate protocols of a demand, the shortest first.

    Parameters
    ----------
    source, target
        Indices of the demand's end nodes.
    min_fidelity
        Required end-to-end fidelity, in [0.25, 1].
    period
        Longest allowed protocol, in slots.
    rules
        The routes and searches to use. `rules.most` limits the number of candidates; with
        `routes: auto` it applies to each route.
    request
        The rate of pairs to deliver. If given, each shape is replicated into as many lanes as this
        rate needs. If `None`, each shape has one lane.

    """
    has_lanes = request is not None
    candidates = all_candidates(network, source, target, min_fidelity, rules, for_lanes=has_lanes)

    feasible = [candidate for candidate in candidates if candidate.shape.length <= period]
    if request is not None:
        feasible = with_lanes(feasible, request, period, network.capacity)
    feasible = _within_budget(feasible, network)
    front = _undominated(feasible, 2 * len(network.names))

    # Select from the whole front at once, or from each route's part of it.
    groups = [front]
    if rules.routes == "auto":
        # Select route by route: a detour is last in every ranking, but may be the only free route.
        by_path: dict[tuple[int, ...], list[CandidateProtocol]] = {}
        for candidate in front:
            by_path.setdefault(candidate.path, []).append(candidate)
        groups = list(by_path.values())

    capacity = network.capacity if has_lanes else None
    selected: list[CandidateProtocol] = []
    for group in groups:
        selected += _diverse_subset(group, rules.most, capacity)
    return tuple(sorted(selected, key=lambda candidate: candidate.shape.length))


def _within_budget(
    candidates: list[CandidateProtocol], network: Network
) -> list[CandidateProtocol]:
    """Return the candidates that some allocation of the qubit budget can run."""
    if not network.spare:
        return candidates

    # A budget lets the plan distribute `spare` communication qubits over the nodes. `affords` tests
    # whether they can cover the peak use of the communication pools, which have the even indices.
    pools = len(network.capacity)
    return [
        candidate
        for candidate in candidates
        if network.affords(peak_use(candidate.shape, pools)[COMMUNICATION_POOLS])
    ]


def all_candidates(
    network: Network,
    source: int,
    target: int,
    min_fidelity: float,
    rules: Protocols,
    *,
    for_lanes: bool = True,
) -> list[CandidateProtocol]:
    """Return every protocol that the searches find for a fidelity, of any length, with one lane.

    With `for_lanes`, each also comes in a form that leaves pairs in communication qubits, so that
    a few storage qubits do not limit the lanes.
    """
    raise_if_stopped()
    candidates: list[CandidateProtocol] = []
    for rank, path in enumerate(routes_of(network, source, target, rules.routes)):
        # Under `routes: auto`, long alternative routes get swaps only, which saves time. The main
        # route is the first, or the second if the first gave no protocol; all later ones are
        # alternatives. Only the search `pareto` can be told not to distil.
        schemes = rules.schemes
        distillation = rules.distillation
        is_alternative = rules.routes == "auto" and (rank > 1 or bool(candidates))
        if is_alternative and len(path) > MAX_DISTILLED_LINKS and "pareto" in schemes:
            schemes = ("pareto",)
            distillation = ()

        links = list(path)
        nodes = np.array(nodes_on(network, links, source), dtype=np.int64)
        chain = chain_of(network, links, source)
        chain_candidates = _protocols_on(
            chain, min_fidelity, schemes, distillation, rules.fidelity, for_lanes
        )

        # Translate the chain's link and node indices to those of the network.
        for on_chain in chain_candidates:
            protocol = on_path(on_chain.protocol, network, links, source)
            shape = on_nodes(on_chain.shape, nodes)
            candidates.append(
                CandidateProtocol(protocol, shape, on_chain.quality, path, on_chain.scheme)
            )
    return candidates


def with_lanes(
    candidates: Sequence[CandidateProtocol], request: RateRequest, period: int, capacity: IntArray
) -> list[CandidateProtocol]:
    """Replicate each candidate into the lanes that a request needs; drop those that do not fit."""
    feasible = []
    for candidate in candidates:
        lane_limit = max_lanes(candidate.shape, capacity)
        lanes = request.lanes(candidate.quality.success, period, lane_limit)
        if lanes is not None:
            feasible.append(replace(candidate, shape=candidate.shape.with_lanes(lanes)))
    return feasible


def published_length(network: Network, source: int, target: int, min_fidelity: float) -> int | None:
    """Return the slots of the published protocol on the shortest path, `None` if there is none."""
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return None
    protocol = published_protocol(chain_of(network, list(paths[0]), source), min_fidelity)
    return None if protocol is None else length_of(protocol)


def swapped_length(network: Network, source: int, target: int, min_fidelity: float) -> float | None:
    """Return the fewest slots per delivered pair without distillation, on the shortest path.

    The result is `None` if no such protocol reaches the fidelity after decoherence.
    """
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return None

    chain = chain_of(network, list(paths[0]), source)
    candidates = _protocols_on(chain, min_fidelity, ("pareto",), (), "decohered", for_lanes=False)
    return min(
        (on_chain.shape.length / on_chain.quality.success for on_chain in candidates), default=None
    )


@dataclass(frozen=True, slots=True)
class ChainCandidate:
    """A candidate protocol with the node and link indices of its chain."""

    protocol: Protocol
    shape: Shape
    quality: Quality
    scheme: str


@lru_cache(maxsize=4096)
def _protocols_on(
    chain: Chain,
    min_fidelity: float,
    schemes: tuple[str, ...],
    distillation: tuple[Scheme, ...],
    fidelity_model: str,
    for_lanes: bool,
) -> tuple[ChainCandidate, ...]:
    """Run the searches in `schemes` on a chain; return the protocols that pass `assessed`."""
    candidates: list[tuple[str, Protocol]] = []
    if "published" in schemes:
        published = published_protocol(chain, min_fidelity)
        if published is not None:
            candidates.append(("published", published))
    if "pareto" in schemes:
        front = pareto_protocols(chain, min_fidelity, distillation, fidelity_model)
        candidates += [("pareto", protocol) for protocol in front]

    if for_lanes:
        unstored = [(scheme, without_storage(chain, protocol)) for scheme, protocol in candidates]
        candidates = list(dict.fromkeys(candidates + unstored))
    return assessed(chain, candidates, min_fidelity, fidelity_model)


def assessed(
    chain: Chain, candidates: list[tuple[str, Protocol]], min_fidelity: float, fidelity_model: str
) -> tuple[ChainCandidate, ...]:
    """Return the protocols that are valid, reach `min_fidelity` and fit the qubits of a chain.

    `candidates` pairs the name of a search with a protocol that it found. `fidelity_model` says
    which fidelity counts: `ideal` or `decohered`.
    """
    network = network_of(chain)
    capacity = network.capacity
    accepted = []
    for scheme, protocol in candidates:
        if length_of(protocol) > MAX_PERIOD:
            continue

        quality = assess(network, protocol, source=0, target=chain.hops)
        if not isinstance(quality, Quality):  # The protocol is invalid.
            continue
        fidelity = quality.decohered if fidelity_model == "decohered" else quality.fidelity
        if not reaches(fidelity, min_fidelity):
            continue

        shape = shape_of(network, protocol, source=0, target=chain.hops)
        if (peak_use(shape, len(capacity)) <= capacity).all():
            accepted.append(ChainCandidate(protocol, shape, quality, scheme))
    return tuple(accepted)


def without_storage(chain: Chain, protocol: Protocol) -> Protocol:
    """Return a protocol that uses no storage at nodes with several communication qubits."""

    def unstored(generation: Link) -> Link:
        left_stored, right_stored = generation.stored
        stored = (
            left_stored and chain.communication[generation.link] == 1,
            right_stored and chain.communication[generation.link + 1] == 1,
        )
        return generation.model_copy(update={"stored": stored})

    operations = (
        unstored(operation) if isinstance(operation, Link) else operation
        for operation in protocol.operations
    )
    return Protocol(operations=tuple(operations))


def on_nodes(shape: Shape, nodes: np.ndarray[tuple[int], np.dtype[np.int64]]) -> Shape:
    """Translate a shape from a chain's pools to the network's; the chain's node i is `nodes[i]`."""
    chain_node = shape.pool // 2
    storage_offset = shape.pool % 2
    pool = 2 * nodes[chain_node] + storage_offset
    return Shape(shape.length, pool, shape.begin, shape.end)


def _undominated(candidates: list[CandidateProtocol], pools: int) -> list[CandidateProtocol]:
    """Return the Pareto-optimal candidates, the shortest first.

    The criteria are length, success probability, delivered fidelity, and qubit time in each pool.
    """
    # Likely dominators come first, so each candidate is compared only with the front so far.
    candidates = sorted(
        candidates,
        key=lambda candidate: (
            candidate.shape.length,
            int((candidate.shape.end - candidate.shape.begin).sum()),
            -candidate.quality.success,
        ),
    )

    front: list[CandidateProtocol] = []
    costs: list[np.ndarray[tuple[int], np.dtype[np.float64]]] = []
    for candidate in candidates:
        quality = candidate.quality
        cost = np.array(
            [
                candidate.shape.length,
                -quality.success,
                -quality.decohered,
                *candidate.shape.busy(pools),
            ]
        )
        if not any((other <= cost + DOMINANCE_TOLERANCE).all() for other in costs):
            front.append(candidate)
            costs.append(cost)
    return front


def _diverse_subset(
    candidates: list[CandidateProtocol], limit: int, capacity: IntArray | None
) -> list[CandidateProtocol]:
    """Select at most `limit` candidates round-robin from several rankings, keeping their order.

    The rankings are by length, communication-qubit time, success probability and fidelity. If
    `capacity` is given, a ranking by the load on the busiest pool comes first.
    """
    if len(candidates) <= limit:
        return candidates

    indices = range(len(candidates))
    rankings = [
        sorted(indices, key=lambda i: candidates[i].shape.length),
        sorted(indices, key=lambda i: _communication_slots(candidates[i].shape)),
        sorted(indices, key=lambda i: -candidates[i].quality.success),
        sorted(indices, key=lambda i: -candidates[i].quality.decohered),
    ]
    if capacity is not None:
        rankings.insert(0, sorted(indices, key=lambda i: candidates[i].shape.load(capacity)))

    # Take the winner of each ranking, then each runner-up, and so on, skipping repeats.
    round_robin = [index for same_rank in zip(*rankings, strict=True) for index in same_rank]
    selected = list(dict.fromkeys(round_robin))[:limit]
    return [candidates[index] for index in sorted(selected)]


def _communication_slots(shape: Shape) -> int:
    """Return the total slots for which a shape holds communication qubits."""
    is_communication = shape.pool % 2 == 0
    return int((shape.end - shape.begin)[is_communication].sum())
