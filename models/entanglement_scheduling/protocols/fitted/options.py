"""The ways to serve a demand with generations that are fitted to its period.

A demand runs a protocol once per period, in one or more parallel copies (lanes). Its rate, the
period and the number of lanes determine the success probability that each lane needs. Longer
generations succeed more often but hold their qubits longer, so the best protocol differs from one
period to the next. An `Option` is one such combination of period, lanes and protocol.

`options_of` returns the options for many periods at once. On each route, it selects from

- swap-only protocols, whose durations `swaps.fit` computes for the needed success, and
- distilling protocols, which `distillation` offers in a fixed set of lengths.

The shape of a protocol says when it holds qubits of which pool. Pool 2v is the communication qubits
of node v, and pool 2v + 1 its storage qubits. Load is the time held per qubit of a pool. A chain
is a route cut out of the network, with its nodes and links numbered from 0 along the route.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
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
    """That of one lane, on the pools of the network."""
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
    """Yield the routes to try.

    At first that is only the shortest route, without distillation. If this rejects a demand, the
    solver sets `rules.widened`, which allows further routes and distillation.
    """
    source, sink, fidelity = demand.ends_and_fidelity
    target = Target(fidelity, rules.fidelity == "decohered")

    # `count` is a number of shortest routes, or `auto` for a few diverse ones. Despite its name,
    # `reservation_routes` overrides `routes` for fitted protocols too.
    count = (rules.reservation_routes or rules.routes) if rules.widened else 1

    # A qubit budget lets the plan distribute spare qubits over the nodes. `network` then counts all
    # of them at every node, which no plan can afford everywhere. Each route is therefore also tried
    # on `network.even`, in which they are spread evenly. Without spare qubits, `even` is `None`.
    allocations = [network] if network.even is None else [network, network.even]

    for rank, path in enumerate(routes_of(network, source, sink, count)):
        links = list(path)
        # Searching for distillations on many links is slow, so long detours of `auto` get none.
        is_long_detour = count == "auto" and rank > 0 and len(links) > MAX_DISTILLED_LINKS
        schemes = rules.distillation if rules.widened and not is_long_detour else ()
        for allocated in allocations:
            raise_if_stopped()
            nodes = nodes_on(allocated, links, source)
            chain = chain_of(allocated, links, source)
            yield Route(links, nodes, chain, target, schemes, bool(rules.serial_distillation))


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
        # Link i joins the nodes i and i + 1. A stored qubit frees its communication qubit when the
        # generation ends; any other keeps it until the protocol ends.
        for node, is_stored in enumerate(stored, start=link):
            if is_stored:
                segments.append((2 * node + 1, start, length))
                segments.append((2 * node, start, start + duration))
            else:
                segments.append((2 * node, start, length))
    return Shape(length, *np.array(segments).T)


def _swap_options(
    route: Route, request: RateRequest, periods: Sequence[int], limit: int
) -> Iterator[Option]:
    """Yield up to `limit` swap-only options for each period."""
    nodes = np.array(route.nodes)
    swap_fits = _swap_fits(route.chain, route.target, request, tuple(periods), limit)
    for period, lanes, shape, generations in swap_fits:
        yield Option(period, lanes, on_nodes(shape, nodes), route, generations)


@lru_cache(maxsize=128)
def _swap_fits(
    chain: Chain, target: Target, request: RateRequest, periods: tuple[int, ...], limit: int
) -> list[_SwapFit]:
    """Return up to `limit` swap-only protocols for each period, with their lanes.

    A layout fixes everything about a protocol but its durations: the setting of each link, the
    order of the links, and which qubits move to storage. A case is a pair of a period and a number
    of lanes, which determine the success probability that a lane needs. For every case and every
    layout, `fit` computes the durations that give this probability.
    """
    # `layout` has one row per layout, and `layout.lanes` is the most lanes that each has qubits
    # for. Try these numbers, and the values of `LANES` below the largest.
    layout = layouts(chain, target)
    lane_counts = {count for count in LANES if count < layout.lanes.max()}
    lane_counts.update(layout.lanes.tolist())
    lane_counts.discard(0)

    # A lane succeeds if all its generations and all its swaps do. The generations must therefore
    # succeed with needed_success / swap_success, which is possible only if that is below 1.
    period, lanes = np.meshgrid(periods, sorted(lane_counts))
    needed_success = request.least_success(period, lanes)
    swap_success = chain.physics.swap_success ** (chain.hops - 1)
    is_possible = needed_success < swap_success
    period = period[is_possible]
    lanes = lanes[is_possible]
    generation_success = needed_success[is_possible][:, None] / swap_success  # (cases, 1)
    fitted = fit(chain, target, generation_success)

    # (cases, layouts): the fidelity, as a Werner parameter, the length and the lanes must all fit.
    is_feasible = (
        (fitted.werner >= target.werner)
        & (fitted.length <= period[:, None])
        & (lanes[:, None] <= layout.lanes)
    )
    cases, layout_indices = np.nonzero(is_feasible)

    swap_fits = []
    for winners in _winners_by_period(layout, fitted, period, lanes, cases, layout_indices):
        # One protocol may win by several criteria, and then counts once.
        for winner in list(dict.fromkeys(winners))[:limit]:
            case, index = cases[winner], layout_indices[winner]
            by_link = zip(
                fitted.start[case, index].tolist(),
                fitted.duration[case, index].tolist(),
                layout.setting[index].tolist(),
                layout.stored[index].tolist(),
                strict=True,
            )
            generations = [Generation(*fields) for fields in by_link]
            shape = _swap_shape(generations, int(fitted.length[case, index]))
            swap_fits.append(_SwapFit(int(period[case]), int(lanes[case]), shape, generations))
    return swap_fits


def _winners_by_period(
    layout: Layouts,
    fitted: Fit,
    period: IntArray,
    lanes: IntArray,
    cases: IntArray,
    layout_indices: IntArray,
) -> list[list[int]]:
    """Return for each period the best feasible protocol by each of six criteria.

    Four criteria are the least load, the shortest length, the fewest lanes and the fewest stored
    qubits. The other two concern the order of the links, which decides when each node is busy. One
    prefers protocols whose first link ends before the second begins, and one prefers the rest.

    `period` and `lanes` have one entry per case. Feasible protocol i is the layout
    `layout_indices[i]` fitted to the case `cases[i]`, and the result holds such indices i.
    """
    # The 4-norm stresses the busiest nodes. Rounding makes ties the same on every machine.
    node_load = fitted.load[cases, layout_indices]  # (protocols, nodes), of one lane.
    load = (lanes[cases] * np.linalg.norm(node_load, 4, axis=1)).round(6)

    # `precedes[layout, link, side]` says whether a link ends before that neighbour begins.
    first_link_is_early = layout.precedes[layout_indices, 0, RIGHT]
    criteria = (
        load,
        fitted.length[cases, layout_indices],
        first_link_is_early,  # False sorts first, so this prefers a late first link.
        ~first_link_is_early,
        lanes[cases],
        layout.stored[layout_indices].sum(axis=(1, 2)),
    )

    # `rankings` is (criteria, protocols). Each row sorts the protocols by period, then criterion,
    # then load. A period thus begins at the same column in every row, and its winners stand there.
    rankings = np.array([np.lexsort((load, criterion, period[cases])) for criterion in criteria])
    _, first_of_period = np.unique(np.sort(period[cases]), return_index=True)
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

    # The qubit budget must cover the peak use of communication qubits, which are the even pools.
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
