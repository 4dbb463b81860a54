"""Candidate protocols of a demand: generation on its routes, and Pareto filtering.

The protocol searches run on each route. Protocols that miss the fidelity, exceed the period or do
not fit the qubits are dropped, then the dominated ones, and a diverse subset of the rest is kept.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import Network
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
    min_fidelity
        Required end-to-end fidelity, in [0.25, 1].
    period
        Longest allowed protocol, in slots.
    rules
        Searches to run and their limits. Dominated protocols do not count towards `most`.
    request
        Pairs to deliver, if `rate` counts these. Each shape then has the lanes that this takes.

    """
    has_lanes = request is not None
    candidates = all_candidates(network, source, target, min_fidelity, rules, for_lanes=has_lanes)
    feasible = [candidate for candidate in candidates if candidate.shape.length <= period]
    if request is not None:
        feasible = with_lanes(feasible, request, period, network.capacity)
    feasible = _undominated(_within_budget(feasible, network), 2 * len(network.names))
    groups, capacity = [feasible], network.capacity if has_lanes else None
    if rules.routes == "auto":  # A detour is last in every ranking, but may be the only free route.
        paths = dict.fromkeys(candidate.path for candidate in feasible)
        groups = [[each for each in feasible if each.path == path] for path in paths]
    kept = [each for group in groups for each in _diverse_subset(group, rules.most, capacity)]
    return tuple(sorted(kept, key=lambda candidate: candidate.shape.length))


def _within_budget(
    candidates: list[CandidateProtocol], network: Network
) -> list[CandidateProtocol]:
    """Return the candidates that some allocation of the qubit budget can run."""
    if not network.spare:
        return candidates
    pools = len(network.capacity)
    return [
        candidate
        for candidate in candidates
        if network.affords(peak_use(candidate.shape, pools)[::2])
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
        schemes, distillation = rules.schemes, rules.distillation
        is_spare = rules.routes == "auto" and (rank > 1 or bool(candidates))
        if is_spare and len(path) > MAX_DISTILLED_LINKS and "pareto" in schemes:
            schemes, distillation = ("pareto",), ()
        links = list(path)
        nodes = np.array(nodes_on(network, links, source), dtype=np.int64)
        chain = chain_of(network, links, source)
        for on_chain in _protocols_on(
            chain, min_fidelity, schemes, distillation, rules.fidelity, for_lanes
        ):
            protocol = on_path(on_chain.protocol, network, links, source)
            candidates.append(
                CandidateProtocol(
                    protocol,
                    on_nodes(on_chain.shape, nodes),
                    on_chain.quality,
                    path,
                    on_chain.scheme,
                )
            )
    return candidates


def with_lanes(
    candidates: Sequence[CandidateProtocol], request: RateRequest, period: int, capacity: IntArray
) -> list[CandidateProtocol]:
    """Replicate each candidate into the lanes that a request needs; drop those that do not fit."""
    feasible = []
    for candidate in candidates:
        lanes = request.lanes(
            candidate.quality.success, period, max_lanes(candidate.shape, capacity)
        )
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
    """Return the fewest slots per delivered pair without distillation, on the shortest path."""
    for path in shortest_paths(network, source, target, 1):
        chain = chain_of(network, list(path), source)
        candidates = _protocols_on(
            chain, min_fidelity, ("pareto",), (), "decohered", for_lanes=False
        )
        return min(
            (on_chain.shape.length / on_chain.quality.success for on_chain in candidates),
            default=None,
        )
    return None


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
    """Return the protocols of a chain that reach a fidelity and fit its qubits."""
    candidates: list[tuple[str, Protocol]] = []
    if "published" in schemes:
        plain = published_protocol(chain, min_fidelity)
        candidates += [] if plain is None else [("published", plain)]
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
    """Return those of some schemes' protocols that are valid, reach a fidelity and fit a chain."""
    network, kept = network_of(chain), []
    capacity = network.capacity
    for scheme, protocol in candidates:
        if length_of(protocol) > MAX_PERIOD:
            continue
        quality = assess(network, protocol, 0, chain.hops)
        if not isinstance(quality, Quality):
            continue
        value = quality.decohered if fidelity_model == "decohered" else quality.fidelity
        if not reaches(value, min_fidelity):
            continue
        shape = shape_of(network, protocol, 0, chain.hops)
        if (peak_use(shape, len(capacity)) <= capacity).all():
            kept.append(ChainCandidate(protocol, shape, quality, scheme))
    return tuple(kept)


def without_storage(chain: Chain, protocol: Protocol) -> Protocol:
    """Return a protocol that uses no storage at nodes with several communication qubits."""

    def unstored(link: Link) -> Link:
        before, after = (count == 1 for count in chain.communication[link.link : link.link + 2])
        return link.model_copy(
            update={"stored": (link.stored[0] and before, link.stored[1] and after)}
        )

    operations = (
        unstored(operation) if isinstance(operation, Link) else operation
        for operation in protocol.operations
    )
    return Protocol(operations=tuple(operations))


def on_nodes(shape: Shape, nodes: np.ndarray[tuple[int], np.dtype[np.int64]]) -> Shape:
    """Return the shape of a chain on the pools of the nodes that it lies on."""
    pool = 2 * nodes[shape.pool // 2] + shape.pool % 2
    return Shape(shape.length, pool, shape.begin, shape.end)


def _undominated(candidates: list[CandidateProtocol], pools: int) -> list[CandidateProtocol]:
    """Return the Pareto-optimal candidates, the shortest first.

    The criteria are length, success probability, delivered fidelity, and qubit time in each pool.
    """
    candidates = sorted(
        candidates,
        key=lambda candidate: (
            candidate.shape.length,
            int((candidate.shape.end - candidate.shape.begin).sum()),
            -candidate.quality.success,
        ),
    )
    kept: list[CandidateProtocol] = []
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
            kept.append(candidate)
            costs.append(cost)
    return kept


def _diverse_subset(
    candidates: list[CandidateProtocol], most: int, capacity: IntArray | None
) -> list[CandidateProtocol]:
    """Select at most `most` candidates round-robin from several rankings, keeping their order.

    If `capacity` is given, the first measure is the load on the busiest pool.
    """
    if len(candidates) <= most:
        return candidates
    rankings = [
        sorted(range(len(candidates)), key=lambda i: candidates[i].shape.length),
        sorted(range(len(candidates)), key=lambda i: int(_link_time(candidates[i]))),
        sorted(range(len(candidates)), key=lambda i: -candidates[i].quality.success),
        sorted(range(len(candidates)), key=lambda i: -candidates[i].quality.decohered),
    ]
    if capacity is not None:
        rankings.insert(
            0, sorted(range(len(candidates)), key=lambda i: candidates[i].shape.load(capacity))
        )
    order = [index for same_rank in zip(*rankings, strict=True) for index in same_rank]
    return [candidates[index] for index in sorted(list(dict.fromkeys(order))[:most])]


def _link_time(candidate: CandidateProtocol) -> int:
    """Return the communication-qubit slots that a candidate holds."""
    shape = candidate.shape
    spans = (shape.end - shape.begin)[shape.pool % 2 == 0]
    return int(spans.sum())
