"""The fitted protocols of a demand on its routes, for any number of periods at once."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import Network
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
"""Numbers of lanes that are tried, beside the most that fit."""


class Route(NamedTuple):
    """A route of a demand, and what its protocols must reach and may use."""

    links: list[int]
    nodes: list[int]
    chain: Chain
    target: Target
    distillation: tuple[Scheme, ...]
    serial: bool = False
    """`protocols.serial_distillation`."""


class Generation(NamedTuple):
    """The fields of a `Link` on a chain; most options never become a protocol."""

    start: int
    duration: int
    setting: int
    stored: list[bool]


class Option(NamedTuple):
    """A way to serve a demand; `shape` is that of one lane, on the pools of the network."""

    period: int
    lanes: int
    shape: Shape
    route: Route
    steps: Protocol | list[Generation]

    def protocol(self, network: Network) -> Protocol:
        """Return the operations on the links of the network."""
        route, steps = self.route, self.steps
        if not isinstance(steps, Protocol):
            builder, pair = ProtocolBuilder(route.chain), 0
            builder.operations = [Link(link=i, **each._asdict()) for i, each in enumerate(steps)]
            ready = builder.length
            for link in range(1, len(steps)):
                pair = builder.swap(pair, link, ready)
            steps = builder.protocol
        return on_path(steps, network, route.links, route.nodes[0])


def _routes(network: Network, demand: DemandSpec, rules: Protocols) -> Iterator[Route]:
    source, sink, fidelity = demand.ends_and_fidelity
    target = Target(fidelity, rules.fidelity == "decohered")
    most = (rules.reservation_routes or rules.routes) if rules.widened else 1
    for rank, path in enumerate(routes_of(network, source, sink, most)):
        links = list(path)
        is_long_detour = most == "auto" and rank > 0 and len(links) > MAX_DISTILLED_LINKS
        schemes = rules.distillation if rules.widened and not is_long_detour else ()
        # Under a budget, nodes with few qubits need protocols of their own.
        for own in filter(None, (network, network.even)):
            raise_if_stopped()
            nodes = nodes_on(own, links, source)
            chain = chain_of(own, links, source)
            yield Route(links, nodes, chain, target, schemes, bool(rules.serial_distillation))


def survey(network: Network, demand: DemandSpec, rules: Protocols) -> Survey:
    """Sample the protocols that reach a demand's fidelity, whatever its rate."""
    parts = [Survey(*np.zeros((4, 0)))]
    for route in _routes(network, demand, rules):
        parts.append(survey_swaps(route.chain, route.target))
        if route.distillation:
            parts.append(
                survey_distillation(route.chain, route.target, route.distillation, route.serial)
            )
    return Survey(*np.hstack(parts))


class _SwapFit(NamedTuple):
    """A swap-only option on the pools of its chain, which routes of equal hardware share."""

    period: int
    lanes: int
    shape: Shape
    generations: list[Generation]


def _swap_shape(generations: list[Generation], length: int) -> Shape:
    segments = []
    for link, each in enumerate(generations):
        for node, is_stored in enumerate(each.stored, start=link):
            segments.append((2 * node + is_stored, each.start, length))
            if is_stored:
                segments.append((2 * node, each.start, each.start + each.duration))
    return Shape(length, *np.array(segments).T)


def _swap_options(
    route: Route, request: RateRequest, periods: Sequence[int], most: int
) -> Iterator[Option]:
    nodes = np.array(route.nodes)
    for own in _swap_fits(route.chain, route.target, request, tuple(periods), most):
        yield Option(own.period, own.lanes, on_nodes(own.shape, nodes), route, own.generations)


@lru_cache(maxsize=128)
def _swap_fits(
    chain: Chain, target: Target, request: RateRequest, periods: tuple[int, ...], most: int
) -> list[_SwapFit]:
    """Return for each period the lightest protocol, and the lightest of five special kinds."""
    ways = layouts(chain, target)
    counts = {*ways.lanes.tolist(), *(count for count in LANES if count < ways.lanes.max())} - {0}
    period, lanes = np.meshgrid(periods, sorted(counts))
    needed = request.least_success(period, lanes)
    swap_success = chain.physics.swap_success ** (chain.hops - 1)
    period, lanes, needed = (each[needed < swap_success] for each in (period, lanes, needed))
    found = fit(chain, target, needed[:, None] / swap_success)
    works = (found.werner >= target.werner) & (found.length <= period[:, None])
    row, way = np.nonzero(works & (lanes[:, None] <= ways.lanes))
    # The 4-norm stresses the busiest nodes. Rounding makes ties the same on every machine.
    load = (lanes[row] * np.linalg.norm(found.load[row, way], 4, axis=1)).round(6)
    leads, storage = ways.precedes[way, 0, 1], ways.stored[way].sum(axis=(1, 2))
    criteria = load, found.length[row, way], leads, ~leads, lanes[row], storage
    rankings = np.array([np.lexsort((load, first, period[row])) for first in criteria])
    _, first_of_period = np.unique(np.sort(period[row]), return_index=True)
    fits = []
    for winners in rankings[:, first_of_period].T.tolist():
        for index in list(dict.fromkeys(winners))[:most]:
            n, v = row[index], way[index]
            fields = found.start[n, v], found.duration[n, v], ways.setting[v], ways.stored[v]
            generations = list(map(Generation, *(each.tolist() for each in fields)))
            shape = _swap_shape(generations, int(found.length[n, v]))
            fits.append(_SwapFit(int(period[n]), int(lanes[n]), shape, generations))
    return fits


def _distilling_options(
    route: Route, request: RateRequest, periods: Sequence[int], most: int
) -> Iterator[Option]:
    """Yield for each period the lightest protocols that distil."""
    capacity, nodes = network_of(route.chain).capacity, np.array(route.nodes)
    options = []
    for own in distilling_protocols(route.chain, route.target, route.distillation, route.serial):
        limit, load = max_lanes(own.shape, capacity), own.shape.load(capacity)
        for period in (each for each in periods if each >= own.shape.length):
            if lanes := request.lanes(own.quality.success, period, limit):
                option = Option(period, lanes, on_nodes(own.shape, nodes), route, own.protocol)
                options.append((lanes * load, option))
    options.sort(key=lambda entry: entry[0])
    for period in periods:
        yield from [option for _, option in options if option.period == period][:most]


def options_of(
    network: Network, demand: DemandSpec, rules: Protocols, periods: Sequence[int]
) -> list[Option]:
    """Return the ways to serve a demand alone; those of one period do not depend on the others."""
    found: list[Option] = []
    for route in _routes(network, demand, rules):
        found += _swap_options(route, demand.request, periods, rules.most)
        if route.distillation:
            found += _distilling_options(route, demand.request, periods, rules.most)
    if not network.spare:
        return found
    pools = len(network.capacity)
    return [own for own in found if network.affords(own.lanes * peak_use(own.shape, pools)[::2])]


def fitted_candidates(
    network: Network, demand: DemandSpec, rules: Protocols
) -> tuple[CandidateProtocol, ...]:
    """Return the options in a demand's own period as the evaluator sees them, shortest first."""
    source, target, _ = demand.ends_and_fidelity
    options, found = options_of(network, demand, rules, [demand.period]), []
    for protocol, route in {each.protocol(network): each.route for each in options}.items():
        quality = assess(network, protocol, source, target)
        assert isinstance(quality, Quality)
        shape = shape_of(network, protocol, source, target)
        found.append(CandidateProtocol(protocol, shape, quality, tuple(route.links), "pareto"))
    found = with_lanes(found, demand.request, demand.period, network.capacity)
    return tuple(sorted(found, key=lambda candidate: candidate.shape.length))
