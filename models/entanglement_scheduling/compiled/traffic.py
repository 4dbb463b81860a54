"""Random requests for quantum memories, as the arrays of a multirate loss network.

A caller is an application at an end node. It requests a reservation to a random destination, with
a random size m. If granted, the reservation holds m memories at both ends of its route, and 2m at
each router between them, where pairs are swapped. A refused caller pauses and retries, unless its
requests are a Poisson process.

A stream is the requests of one caller to one destination. It follows the static route that the
simulator SeQUeNCe would take. `Traffic` holds the streams, from which `costs.loss_network` computes
the granted requests, and `find_request_issues` validates the input.
"""

import heapq
import itertools
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.workload import Callers, Requests

# Limits on the input, which bound the size of the arrays.
MAX_ROUTERS = 200
MAX_MEMORIES = 20_000
"""Most memories of one router: its minimum, and all spare memories of the budget."""
MAX_CLASSES = 1_000_000
"""Largest product of the number of streams and the largest request size."""

MEMORIES_BY_ROLE = (1, 2)
"""Memories per unit of size at an end of a route, and at a router that swaps."""
TAIL = 4
"""A router is taken to refuse hardly any request if its memories cover its mean use, this many
standard deviations of that use, and two of the largest requests. A tuning value."""

ShortestPaths = dict[str, dict[str, list[str]]]
"""Source -> target -> the nodes of the shortest path, both ends included."""

INPUT_ERRORS = {
    "requests-invalid": (
        "Random requests have no route or no size, or are too many to model.",
        "`size: [24, 10]`",
        "Name connected end nodes, and put the smaller size first.",
    ),
}


class Traffic:
    """R streams of requests with S possible sizes, on n routers.

    The streams of one caller are consecutive. A router has one of two roles on a route: it is an
    end, or it swaps.

    Attributes
    ----------
    routes
        Per stream, the names of the routers from the caller to the destination.
    entry
        (R,): the index in `workload.callers` of each stream.
    caller
        (R,): the caller of each stream.
    first
        (callers,): the first stream of each caller.
    use
        (R, n): memories per unit of size: 1 at an end, 2 at a swap, and 0 off the route.
    roles
        (R, 2n), sparse: column 2v is 1 if router v is an end, and column 2v + 1 if it swaps.
    sizes
        (S,): the sizes that any stream requests, ascending.
    smallest
        (R, 1): the smallest size of each stream.
    share
        (R, S): the probability of each size.
    need
        (2, S): the memories that each size needs at an end, and at a swap.
    duration, cycle, retry
        (R,), in seconds. A reservation lasts `duration`. The caller's next one starts `cycle` after
        its start, if no request is refused. After a refusal, the caller pauses for `retry`.
    arrivals
        (R,): Poisson requests per second; 0 for callers that retry.
    offered
        (R,): grants per second if no request is refused.
    load
        (n,): mean memories in use if no request is refused.
    is_contended
        (n,): whether two reservations can be at a router at the same time.
    ample
        (n,): memories with which a router refuses no requests, or hardly any.
    work_size
        Entries of the largest array that the evaluation of one allocation of memories needs.

    """

    def __init__(self, network: Network, workload: Requests) -> None:
        from scipy.sparse import csr_array

        # The workload lists groups of callers with equal parameters. `groups[r]` is the group of
        # stream r.
        paths = _shortest_paths(network)
        self.routes: list[list[str]] = []
        entries: list[int] = []
        streams_per_caller = []
        for entry, group in enumerate(workload.callers):
            for pairs in _pairs_by_caller(network, group):
                self.routes += [_route(paths, source, target) for source, target in pairs]
                entries += [entry] * len(pairs)
                streams_per_caller.append(len(pairs))
        groups = [workload.callers[entry] for entry in entries]
        self.entry = np.array(entries)
        self.caller = np.repeat(np.arange(len(streams_per_caller)), streams_per_caller)
        _, self.first = np.unique(self.caller, return_index=True)

        self.use = _memories_per_size(self.routes, list(paths))
        has_role = self.use[..., None] == MEMORIES_BY_ROLE  # (R, n, 2): is an end, and swaps.
        self.roles = csr_array(has_role.reshape(len(groups), -1), dtype=float)

        self.smallest = np.array([[group.size[0]] for group in groups])
        largest = np.array([[group.size[1]] for group in groups])
        self.sizes, self.share = _uniform_sizes(self.smallest, largest)
        self.need = np.outer(MEMORIES_BY_ROLE, self.sizes)

        self.duration = np.array([group.duration for group in groups])
        gap_to_next_reservation = [group.lead for group in groups]
        self.cycle = self.duration + gap_to_next_reservation
        self.retry = np.array([group.retry for group in groups])

        # A caller divides its requests equally among its destinations. If it is never refused, it
        # gets all its Poisson arrivals granted, or else one request per cycle.
        destinations = np.bincount(self.caller)[self.caller]  # (R,): of each stream's caller.
        self.arrivals = np.array([group.arrival_rate or 0 for group in groups]) / destinations
        self.offered = np.where(self.arrivals > 0, self.arrivals, 1 / (self.cycle * destinations))

        # These have one entry per router, and count memories.
        self.load, deviation = self._mean_and_deviation_of_use()
        largest_request = (self.use * largest).max(axis=0)
        max_use = self._max_use(largest)
        rarely_exceeded_use = self.load + TAIL * deviation + 2 * largest_request
        self.is_contended = max_use > largest_request
        self.ample = np.ceil(np.minimum(max_use, rarely_exceeded_use)).astype(np.int64)

        # An evaluation has a table of streams by sizes, and one of routers by their number of busy
        # memories. That number goes up to the most that a router can use, plus one largest request.
        max_memories = network.communication_qubits  # (n,): the most that each router can be given.
        usable_memories = np.minimum(self.ample, max_memories)
        occupancy_levels = int(usable_memories.max() + self.need.max())
        self.work_size = max(self.share.size, len(paths) * occupancy_levels)

    def _mean_and_deviation_of_use(self) -> tuple[FloatArray, FloatArray]:
        """Return the mean and standard deviation (n,) of the busy memories, without refusals.

        The number of active reservations of one stream and size is taken to be Poisson, so its
        variance equals its mean, `erlangs`. If each holds b memories of a router, they add
        erlangs * b to the mean of its use, and erlangs * b^2 to the variance. Here b = size * use.
        """
        erlangs = (self.offered * self.duration)[:, None] * self.share  # (R, S)
        mean = erlangs @ self.sizes @ self.use
        variance = erlangs @ self.sizes**2 @ self.use**2
        return mean, np.sqrt(variance)

    def _max_use(self, largest_size: IntArray) -> FloatArray:
        """Return the most memories (n,) that can be busy, given each stream's `largest_size`."""
        # A caller that retries has one reservation at a time, so the worst of its streams counts.
        by_stream = self.use * largest_size  # (R, n)
        by_caller = np.maximum.reduceat(by_stream, self.first)  # (callers, n)

        # Poisson requests can overlap without limit.
        has_poisson_stream = self.arrivals @ self.use > 0
        return np.where(has_poisson_stream, np.inf, by_caller.sum(axis=0))


def _uniform_sizes(smallest: IntArray, largest: IntArray) -> tuple[IntArray, FloatArray]:
    """Return the sizes (S,) in any stream's range, and their probabilities (R, S).

    The arguments are (R, 1). For example, the ranges 1 to 2 and 4 to 4 give the sizes [1, 2, 4],
    with the probabilities [[0.5, 0.5, 0], [0, 0, 1]].
    """
    all_sizes = np.arange(largest.max() + 1)
    is_in_range = (smallest <= all_sizes) & (all_sizes <= largest)
    probability = np.where(is_in_range, 1 / (largest - smallest + 1), 0.0)
    sizes = all_sizes[probability.any(axis=0)]
    return sizes, probability[:, sizes]


def _memories_per_size(routes: list[list[str]], routers: list[str]) -> IntArray:
    """Return the memories (routes, routers) that a reservation of size 1 holds."""
    index_of = {name: index for index, name in enumerate(routers)}
    use = []
    for route in routes:
        # Routers between the ends are listed twice, since they hold a memory for each side.
        holders = [index_of[name] for name in route + route[1:-1]]
        use.append(np.bincount(holders, minlength=len(index_of)))
    return np.array(use)


def find_request_issues(network: Network, workload: Requests) -> Iterator[Issue]:
    """Yield the errors of random requests on a valid network."""

    def issue(message: str, fix: str, *loc: str | int) -> Issue:
        return Issue(code="requests-invalid", loc=("workload", *loc), message=message, fix=fix)

    if len(network.names) > MAX_ROUTERS or network.communication_qubits.max() > MAX_MEMORIES:
        limits = f"{MAX_ROUTERS} routers, and {MAX_MEMORIES:,} memories that any one can get"
        yield issue(f"requests are limited to {limits}", "Plan each region alone.")
        return

    paths = _shortest_paths(network)
    end_nodes = _end_nodes(network)
    streams = 0
    largest_size = 0
    for index, group in enumerate(workload.callers):
        at = ("callers", index)
        pairs = list(itertools.chain(*_pairs_by_caller(network, group)))
        streams += len(pairs)

        min_size, max_size = group.size
        largest_size = max(largest_size, max_size)
        if min_size > max_size:
            yield issue("the range is empty", "Put the smaller size first.", *at, "size")

        named_nodes = {*(group.sources or ()), *(group.targets or ())}
        if unknown := named_nodes.difference(end_nodes):
            fix = f"Name end nodes, such as `{'`, `'.join(end_nodes[:8])}`."
            yield issue(f"there is no end node `{min(unknown)}`", fix, *at)
        elif not pairs:
            yield issue("no caller has a destination but itself", "Give two end nodes.", *at)
        elif apart := [f"`{a}` to `{b}`" for a, b in pairs if b not in paths[a]]:
            yield issue(f"no route joins {apart[0]}", "Add a link, or list `from` and `to`.", *at)

    if streams * largest_size > MAX_CLASSES:
        message = f"{streams:,} routes times the largest size exceed {MAX_CLASSES:,}"
        yield issue(message, "List fewer nodes under `from` and `to`.")


def _end_nodes(network: Network) -> list[str]:
    return list(itertools.compress(network.names, network.is_end))


def _pairs_by_caller(network: Network, group: Callers) -> Iterator[list[tuple[str, str]]]:
    """Yield for each caller of a group its (source, destination) pairs, if it has any.

    The callers are the group's `sources` and the destinations its `targets`; both default to all
    end nodes.
    """
    end_nodes = _end_nodes(network)
    for source in group.sources or end_nodes:
        pairs = [(source, target) for target in group.targets or end_nodes if target != source]
        if pairs:
            yield pairs


def _shortest_paths(network: Network) -> ShortestPaths:
    """Return all shortest paths by Dijkstra's algorithm; as in SeQUeNCe, the first found wins."""
    names = network.names
    neighbours: dict[str, list[tuple[str, float]]] = {name: [] for name in names}
    # Links without length could send a request round in circles, so each counts at least 1 mm.
    for (a, b), length in zip(network.ends, network.length.clip(1e-3).tolist(), strict=True):
        neighbours[names[a]].append((names[b], length))
        neighbours[names[b]].append((names[a], length))

    paths: ShortestPaths = {name: {} for name in names}
    tie_break = itertools.count()
    for source, settled in paths.items():
        queue = [(0.0, next(tie_break), [source])]
        while queue:
            distance, _, path = heapq.heappop(queue)
            node = path[-1]
            if node in settled:
                continue
            settled[node] = path
            for name, length in neighbours[node]:
                heapq.heappush(queue, (distance + length, next(tie_break), [*path, name]))
    return paths


def _route(paths: ShortestPaths, source: str, target: str) -> list[str]:
    """Return the routers that a request passes under SeQUeNCe's forwarding tables.

    Each router takes its next hop from the shortest path between itself and the target. SeQUeNCe
    searches that path from whichever of the two names sorts first, which matters in ties.
    """
    route = [source]
    while route[-1] != target:
        here = route[-1]
        if here < target:
            route.append(paths[here][target][1])
        else:
            route.append(paths[target][here][-2])
    return route
