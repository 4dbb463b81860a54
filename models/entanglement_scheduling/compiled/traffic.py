"""Random requests as arrays: one stream per caller and destination, on SeQUeNCe's static routes."""

import heapq
import itertools
from collections.abc import Iterator

import numpy as np

from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.workload import Callers, Requests

MAX_ROUTERS, MAX_MEMORIES, MAX_CLASSES = 200, 20_000, 1_000_000
TAIL = 4
"""Standard deviations above the mean use at which, plus two requests, hardly any is refused."""

INPUT_ERRORS = {
    "requests-invalid": (
        "Random requests have no route or no size, or are too many to model.",
        "`size: [24, 10]`",
        "Name connected end nodes, and put the smaller size first.",
    ),
}


class Traffic:
    """R streams of requests with S sizes on n routers; a caller's streams are consecutive."""

    def __init__(self, network: Network, workload: Requests) -> None:
        from scipy.sparse import csr_array

        callers = [(group, ends) for group in workload.callers for ends in _pairs(network, group)]
        groups = [group for group, ends in callers for _ in ends]
        paths = _shortest_paths(network)
        self.routes = [_route(paths, *pair) for _, ends in callers for pair in ends]
        self.caller = np.repeat(np.arange(len(callers)), [len(ends) for _, ends in callers])
        self.first = np.unique(self.caller, return_index=True)[1]
        """The first stream of each caller."""
        node = {name: index for index, name in enumerate(paths)}
        holders = ([node[name] for name in route + route[1:-1]] for route in self.routes)
        self.use = np.array([np.bincount(own, minlength=len(node)) for own in holders])
        """(R, n): memories per unit of size, which are one at an end and two at a swap."""
        self.roles = csr_array(
            (self.use[..., None] == (1, 2)).reshape(len(groups), -1), dtype=float
        )
        """(R, 2n): whether each router is an end, and whether it swaps."""
        self.smallest, largest = np.array([group.size for group in groups]).T[..., None]
        sizes = np.arange(largest.max() + 1)
        share = ((self.smallest <= sizes) & (sizes <= largest)) / (largest - self.smallest + 1)
        self.sizes = sizes[share.any(axis=0)]
        self.need = np.outer((1, 2), self.sizes)
        self.share = share[:, self.sizes]
        """(R, S): the probability of each size."""
        self.duration = np.array([group.duration for group in groups])
        self.cycle = self.duration + [group.lead for group in groups]
        self.retry = np.array([group.retry for group in groups])
        destinations = np.bincount(self.caller)[self.caller]
        self.arrivals = np.array([group.arrival_rate or 0 for group in groups]) / destinations
        """(R,): Poisson requests per second; 0 for callers that retry."""
        self.offered = np.where(self.arrivals, self.arrivals, 1 / (self.cycle * destinations))
        """(R,): grants per second if no request is refused."""
        erlangs = (self.offered * self.duration)[:, None] * self.share
        self.load = erlangs @ self.sizes @ self.use
        """(n,): mean memories in use if no request is refused."""
        deviation = np.sqrt(erlangs @ self.sizes**2 @ self.use**2)
        held = np.maximum.reduceat(self.use * largest, self.first)
        peak = np.where(self.arrivals @ self.use, np.inf, held.sum(axis=0))
        self.is_contended = peak > held.max(axis=0)
        """(n,): whether two requests can meet at a router."""
        tail = self.load + TAIL * deviation + 2 * held.max(axis=0)
        self.ample = np.ceil(np.minimum(peak, tail)).astype(np.int64)
        """(n,): memories with which a router refuses nothing, or next to nothing."""
        levels = np.minimum(self.ample, network.communication).max() + self.need.max()
        self.work_size = int(max(self.share.size, len(paths) * levels))
        """Numbers in the largest array that the evaluation of one allocation needs."""


def find_request_issues(network: Network, workload: Requests) -> Iterator[Issue]:
    """Yield the errors of random requests on a valid network."""

    def issue(message: str, fix: str, *loc: str | int) -> Issue:
        return Issue(code="requests-invalid", loc=("workload", *loc), message=message, fix=fix)

    if len(network.names) > MAX_ROUTERS or network.communication.max() > MAX_MEMORIES:
        limits = f"{MAX_ROUTERS} routers and a budget of {MAX_MEMORIES:,}"
        yield issue(f"requests are limited to {limits}", "Plan each region alone.")
        return
    paths, ends = _shortest_paths(network), _end_nodes(network)
    streams = 0
    for index, group in enumerate(workload.callers):
        pairs = list(itertools.chain(*_pairs(network, group)))
        streams += len(pairs)
        at, fix = ("callers", index), f"Name end nodes, such as `{'`, `'.join(ends[:8])}`."
        if group.size[0] > group.size[1]:
            yield issue("the range is empty", "Put the smaller size first.", *at, "size")
        if unknown := {*(group.sources or ()), *(group.targets or ())}.difference(ends):
            yield issue(f"there is no end node `{min(unknown)}`", fix, *at)
        elif not pairs:
            yield issue("no caller has a destination but itself", "Give two end nodes.", *at)
        elif apart := [f"`{a}` to `{b}`" for a, b in pairs if b not in paths[a]]:
            yield issue(f"no route joins {apart[0]}", "Add a link, or list `from` and `to`.", *at)
    if streams * max(group.size[1] for group in workload.callers) > MAX_CLASSES:
        message = f"{streams:,} routes times the largest size exceed {MAX_CLASSES:,}"
        yield issue(message, "List fewer nodes under `from` and `to`.")


def _end_nodes(network: Network) -> list[str]:
    return list(itertools.compress(network.names, network.is_end))


def _pairs(network: Network, group: Callers) -> Iterator[list[tuple[str, str]]]:
    """Yield the (source, destination) pairs of each caller of a group."""
    ends = _end_nodes(network)
    for source in group.sources or ends:
        if pairs := [(source, target) for target in group.targets or ends if target != source]:
            yield pairs


def _shortest_paths(network: Network) -> dict[str, dict[str, list[str]]]:
    """Return all shortest paths by Dijkstra's algorithm; as in SeQUeNCe, the first found wins."""
    names, order = network.names, itertools.count()
    neighbours: dict[str, list[tuple[str, float]]] = {name: [] for name in names}
    # Links without length could send a request round in circles.
    for (a, b), length in zip(network.ends, network.length.clip(1e-3).tolist(), strict=True):
        neighbours[names[a]].append((names[b], length))
        neighbours[names[b]].append((names[a], length))
    paths: dict[str, dict[str, list[str]]] = {name: {} for name in names}
    for source, settled in paths.items():
        queue = [(0.0, next(order), [source])]
        while queue:
            distance, _, path = heapq.heappop(queue)
            if path[-1] not in settled:
                settled[path[-1]] = path
                for name, length in neighbours[path[-1]]:
                    heapq.heappush(queue, (distance + length, next(order), [*path, name]))
    return paths


def _route(paths: dict[str, dict[str, list[str]]], source: str, target: str) -> list[str]:
    """Follow SeQUeNCe's forwarding tables, whose paths are searched from the lesser name."""
    route = [source]
    while (here := route[-1]) != target:
        route.append(paths[here][target][1] if here < target else paths[target][here][-2])
    return route
