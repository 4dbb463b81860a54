"""The ways to serve a demand with generations that are fitted to its period.

A demand runs a protocol once per period, in one or more parallel copies (lanes). Its rate, the
period and the number of lanes determine the success probability that each lane needs. Longer
generations succeed more often but hold their qubits longer, so the best protocol differs from one
period to the next. An `Option` is one such combination of period, lanes and protocol.

`options_of` returns the options for many periods at once. On each route, it selects from

- swap-only protocols, whose durations `swaps.fit` computes for the needed success, and
- distilling protocols, which `distillation` offers in a fixed set of lengths.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS, Network
from planner.models.entanglement_scheduling.compiled.shape import Shape, max_lanes, peak_use
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.plan import Link, Protocol
from planner.models.entanglement_scheduling.protocols.candidates import (
    MAX_DISTILLED_LINKS,
    CandidateProtocol,
    on_nodes,
    with_lanes,
)
from planner.models.entanglement_scheduling.protocols.chain import (
    Chain,
    ProtocolBuilder,
    chain_of,
    network_of,
    nodes_on,
    on_path,
)
from planner.models.entanglement_scheduling.protocols.fitted.distillation import (
    distilling_protocols,
    survey_distillation,
)
from planner.models.entanglement_scheduling.protocols.fitted.swaps import (
    RIGHT,
    Fit,
    Layouts,
    Survey,
    Target,
    fit,
    layouts,
    survey_swaps,
)
from planner.models.entanglement_scheduling.protocols.occupation import shape_of
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.protocols.routes import routes_of
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import Scheme

LANES = sorted({round(1.25**power) for power in range(42)})
"""Numbers of lanes that are tried, in steps of about 25 %. The most that fit are tried too."""


class Route(NamedTuple):
    """A route of a demand, with the fidelity to reach and the distillation schemes to try."""

    links: list[int]
    nodes: list[int]
    chain: Chain
    """The route cut out of the network, with its nodes and links numbered from 0 along it."""
    target: Target
    distillation: tuple[Scheme, ...]
    serial: bool = False
    """Whether to also search for distillations that need only one communication qubit per node."""


class Generation(NamedTuple):
    """The fields of a `Link` on a chain; a cheaper form, as most options never become protocols."""

    start: int
    duration: int
    setting: int
    stored: list[bool]


class Option(NamedTuple):
    """A way to serve a demand: `lanes` copies of a protocol, once every `period` slots."""

    period: int
    lanes: int
    shape: Shape
    """When one lane holds qubits of which pool. A pool is one kind of qubits of one node."""
    route: Route
    steps: Protocol | list[Generation]
    """The protocol on the route's chain. For a swap-only protocol, only each link's generation."""

    def protocol(self, network: Network) -> Protocol:
        """Return the operations on the links of the network."""
        if isinstance(self.steps, Protocol):
            on_chain = self.steps
        else:
            on_chain = _swap_protocol(self.route.chain, self.steps)
        return on_path(on_chain, network, self.route.links, self.route.nodes[0])


def _swap_protocol(chain: Chain, generations: list[Generation]) -> Protocol:
    """Return the protocol that swaps at all repeaters once the last generation has ended."""
    builder = ProtocolBuilder(chain)
    builder.operations = [
        Link(link=link, **generation._asdict()) for link, generation in enumerate(generations)
    ]
    swap_start = builder.length
    # A pair is the index of the operation that makes it, so the pair of link i has the index i.
    left_pair = 0
    for link in range(1, len(generations)):
        left_pair = builder.swap(left_pair, link, swap_start)
    return builder.protocol


def _routes(network: Network, demand: DemandSpec, rules: Protocols) -> Iterator[Route]:
    """Yield the routes to try, each with every allocation of qubits to try."""
    source, sink, fidelity = demand.ends_and_fidelity
    target = Target(fidelity, rules.fidelity == "decohered")

    for links, schemes in _paths_and_schemes(network, source, sink, rules):
        for allocated in _allocations(network):
            raise_if_stopped()
            nodes = nodes_on(allocated, links, source)
            chain = chain_of(allocated, links, source)
            yield Route(links, nodes, chain, target, schemes, bool(rules.serial_distillation))


def _paths_and_schemes(
    network: Network, source: int, sink: int, rules: Protocols
) -> Iterator[tuple[list[int], tuple[Scheme, ...]]]:
    """Yield the links of each path to try, with the distillation schemes to try on it."""
    if not rules.widened:
        # The solver widens the rules only if the shortest path without distillation is not enough.
        for path in routes_of(network, source, sink, 1):
            yield list(path), ()
        return

    # This is a number of shortest paths, or `auto` for the shortest one and a few detours.
    count = rules.reservation_routes or rules.routes
    for rank, path in enumerate(routes_of(network, source, sink, count)):
        is_detour = count == "auto" and rank > 0
        if is_detour and len(path) > MAX_DISTILLED_LINKS:
            yield list(path), ()  # Searching for distillations on many links is slow.
        else:
            yield list(path), rules.distillation


def _allocations(network: Network) -> list[Network]:
    """Return the network under each allocation of spare qubits to which protocols are fitted.

    A qubit budget lets the plan distribute spare qubits over the nodes. `network` counts all of
    them at every node, which no plan can afford everywhere. `network.even` spreads them evenly.
    """
    if network.even is None:  # There are no spare qubits.
        return [network]
    return [network, network.even]


def survey(network: Network, demand: DemandSpec, rules: Protocols) -> Survey:
    """Sample the protocols that reach a demand's fidelity, whatever its rate."""
    # A `Survey` is a tuple of four arrays with one entry per protocol, so `hstack` joins several
    # field by field. The first is empty, and is the result if there is no route.
    surveys = [Survey(*np.zeros((4, 0)))]
    for route in _routes(network, demand, rules):
        surveys.append(survey_swaps(route.chain, route.target))
        if route.distillation:
            surveys.append(
                survey_distillation(route.chain, route.target, route.distillation, route.serial)
            )
    return Survey(*np.hstack(surveys))


class _SwapFit(NamedTuple):
    """A swap-only option on the pools of its chain, which routes of equal hardware share."""

    period: int
    lanes: int
    shape: Shape
    generations: list[Generation]


def _swap_shape(generations: list[Generation], length: int) -> Shape:
    """Return the shape of a swap-only protocol of `length` slots, on the pools of its chain."""
    segments = []  # (pool, begin, end)
    for link, (start, duration, _, stored) in enumerate(generations):
        for node, is_stored in enumerate(stored, start=link):  # Link i joins nodes i and i + 1.
            communication_pool = 2 * node
            storage_pool = 2 * node + 1
            if is_stored:
                # The pair moves to storage, which frees the communication qubit early.
                segments.append((storage_pool, start, length))
                segments.append((communication_pool, start, start + duration))
            else:
                segments.append((communication_pool, start, length))
    return Shape(length, *np.array(segments).T)


def _swap_options(
    route: Route, request: RateRequest, periods: Sequence[int], limit: int
) -> Iterator[Option]:
    """Yield up to `limit` swap-only options for each period."""
    nodes = np.array(route.nodes)
    swap_fits = _swap_fits(route.chain, route.target, request, tuple(periods), limit)
    for period, lanes, shape, generations in swap_fits:
        yield Option(period, lanes, on_nodes(shape, nodes), route, generations)


class _Cases(NamedTuple):
    """The pairs of a period and a number of lanes to which swap-only protocols are fitted."""

    period: IntArray
    lanes: IntArray
    generation_success: FloatArray
    """The probability with which all generations of a lane must succeed to reach the rate."""


def _possible_cases(
    chain: Chain, request: RateRequest, periods: tuple[int, ...], lane_limits: IntArray
) -> _Cases:
    """Return the cases that can reach the rate, with up to the largest of `lane_limits` lanes."""
    lane_counts = {count for count in LANES if count < lane_limits.max()}
    lane_counts.update(lane_limits.tolist())
    lane_counts.discard(0)

    # A lane succeeds if all its generations and all its swaps do. The generations must therefore
    # succeed with needed_success / swap_success, which is possible only if that is below 1.
    period, lanes = np.meshgrid(periods, sorted(lane_counts))
    needed_success = request.least_success(period, lanes)
    swap_success = chain.physics.swap_success ** (chain.hops - 1)
    is_possible = needed_success < swap_success
    generation_success = needed_success[is_possible] / swap_success
    return _Cases(period[is_possible], lanes[is_possible], generation_success)


@lru_cache(maxsize=128)
def _swap_fits(
    chain: Chain, target: Target, request: RateRequest, periods: tuple[int, ...], limit: int
) -> list[_SwapFit]:
    """Return up to `limit` swap-only protocols for each period, with their lanes.

    A layout fixes everything about a protocol but its durations: the setting of each link, the
    order of the links, and which qubits move to storage. Fitting the durations of one layout to one
    case gives a protocol.
    """
    all_layouts = layouts(chain, target)
    lane_limits = all_layouts.lanes  # The most lanes for which each layout has qubits.
    cases = _possible_cases(chain, request, periods, lane_limits)
    fitted = fit(chain, target, cases.generation_success[:, None])  # By [case, layout].

    reaches_fidelity = fitted.werner >= target.werner
    ends_in_period = fitted.length <= cases.period[:, None]
    has_qubits = cases.lanes[:, None] <= lane_limits

    # Number the feasible protocols. Protocol i has the case case_of[i] and the layout layout_of[i].
    case_of, layout_of = np.nonzero(reaches_fidelity & ends_in_period & has_qubits)
    criteria = _criteria(cases, all_layouts, fitted, case_of, layout_of)

    swap_fits = []
    for winners in _winners_by_period(cases.period[case_of], criteria):
        # One protocol may win by several criteria, and then counts once.
        for winner in list(dict.fromkeys(winners))[:limit]:
            case, layout = case_of[winner], layout_of[winner]
            by_link = zip(
                fitted.start[case, layout].tolist(),
                fitted.duration[case, layout].tolist(),
                all_layouts.setting[layout].tolist(),
                all_layouts.stored[layout].tolist(),
                strict=True,
            )
            generations = [Generation(*fields) for fields in by_link]
            shape = _swap_shape(generations, int(fitted.length[case, layout]))
            period, lanes = int(cases.period[case]), int(cases.lanes[case])
            swap_fits.append(_SwapFit(period, lanes, shape, generations))
    return swap_fits


def _criteria(
    cases: _Cases, all_layouts: Layouts, fitted: Fit, case_of: IntArray, layout_of: IntArray
) -> list[NDArray[Any]]:
    """Return six criteria, each with one value per feasible protocol; the lowest value wins."""
    lanes = cases.lanes[case_of]
    length = fitted.length[case_of, layout_of]
    stored_qubits = all_layouts.stored[layout_of].sum(axis=(1, 2))

    # A node's load is the time for which a lane keeps it busy, per qubit. The 4-norm stresses the
    # busiest nodes. Rounding makes ties the same on every machine.
    node_load = fitted.load[case_of, layout_of]  # [protocol, node]
    load = (lanes * np.linalg.norm(node_load, 4, axis=1)).round(6)

    # The order of the links decides when each node is busy. So one winner should have a first link
    # that ends before its right neighbour begins, and one should not.
    first_link_is_early = all_layouts.precedes[layout_of, 0, RIGHT]
    return [load, length, first_link_is_early, ~first_link_is_early, lanes, stored_qubits]


def _winners_by_period(period: IntArray, criteria: list[NDArray[Any]]) -> list[list[int]]:
    """Return for each period the protocol that wins by each criterion; `criteria[0]` breaks ties.

    For example, protocols with the periods [8, 4, 8] and the single criterion [5, 9, 2] give
    [[1], [2]]: protocol 1 wins in the period 4, and protocol 2 in the period 8.
    """
    # Each row sorts the protocols by period, and then by one criterion. A period thus begins at the
    # same column in every row, and its winners stand there.
    tie_break = criteria[0]
    rankings = np.array([np.lexsort((tie_break, criterion, period)) for criterion in criteria])
    _, first_of_period = np.unique(np.sort(period), return_index=True)
    winners: list[list[int]] = rankings[:, first_of_period].T.tolist()
    return winners


def _distilling_options(
    route: Route, request: RateRequest, periods: Sequence[int], limit: int
) -> Iterator[Option]:
    """Yield for each period the `limit` distilling options of least load on their busiest pool."""
    capacity = network_of(route.chain).capacity
    nodes = np.array(route.nodes)
    candidates = distilling_protocols(route.chain, route.target, route.distillation, route.serial)

    by_load = []
    for candidate in candidates:
        lane_limit = max_lanes(candidate.shape, capacity)
        load = candidate.shape.load(capacity)
        for period in periods:
            if period < candidate.shape.length:
                continue
            lanes = request.lanes(candidate.quality.success, period, lane_limit)
            if lanes:
                shape = on_nodes(candidate.shape, nodes)
                option = Option(period, lanes, shape, route, candidate.protocol)
                by_load.append((lanes * load, option))
    by_load.sort(key=lambda entry: entry[0])

    for period in periods:
        yield from [option for _, option in by_load if option.period == period][:limit]


def options_of(
    network: Network, demand: DemandSpec, rules: Protocols, periods: Sequence[int]
) -> list[Option]:
    """Return the ways to serve a demand on an otherwise idle network, in each of `periods` (slots).

    The options of one period do not depend on which other periods are asked for.
    """
    options: list[Option] = []
    for route in _routes(network, demand, rules):
        options += _swap_options(route, demand.request, periods, rules.most)
        if route.distillation:
            options += _distilling_options(route, demand.request, periods, rules.most)

    # `spare` counts the qubits that a budget leaves to distribute; without any, all options stand.
    if not network.spare:
        return options

    # The qubit budget must cover the peak use of communication qubits.
    pools = len(network.capacity)
    return [
        option
        for option in options
        if network.affords(option.lanes * peak_use(option.shape, pools)[COMMUNICATION_POOLS])
    ]


def fitted_candidates(
    network: Network, demand: DemandSpec, rules: Protocols
) -> tuple[CandidateProtocol, ...]:
    """Return the candidate protocols for a demand's own period, the shortest first.

    Quality, shape and lanes are recomputed from each option's operations, as the evaluator does.
    """
    source, target, _ = demand.ends_and_fidelity
    options = options_of(network, demand, rules, [demand.period])
    route_of = {option.protocol(network): option.route for option in options}

    # Fitted protocols count as `pareto`, the entry of `protocols.schemes` that allows them.
    candidates = []
    for protocol, route in route_of.items():
        quality = assess(network, protocol, source, target)
        assert isinstance(quality, Quality)
        shape = shape_of(network, protocol, source, target)
        candidates.append(CandidateProtocol(protocol, shape, quality, tuple(route.links), "pareto"))

    candidates = with_lanes(candidates, demand.request, demand.period, network.capacity)
    return tuple(sorted(candidates, key=lambda candidate: candidate.shape.length))
