"""Adaptive routing: flows balanced over all shortest paths, by multiplicative weights.

Every switch starts by splitting a target's traffic in proportion to the rates of its links. Each
round then lowers the weight of the links that are close to the busiest one, and a path's share
follows the product of its weights (iterative scaling). Every round is a valid split, so the time
is achievable. It can exceed that of the best split, which may also use longer paths.

Paths are never listed. A *state* is a pair of a target and the switch that its traffic has reached,
and an *arc* is a link that takes a state one hop closer to its target. The states at the same
distance from their targets form a *layer*, and each round makes two passes over the layers.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.topologies.fabrics.cabling import Cabling

# All of these constants are tuning values.
_WORK = 20_000_000
"""The work for balancing one set of flows, in rounds times arcs."""
_MIN_ROUNDS = 20
_MAX_ROUNDS = 400
_MARGINS = (0.2, 0.001)
"""A link loses weight if its time exceeds (1 - margin) times the best round's time. The margin
shrinks from the first of these values to the second over the rounds."""
_MOMENTUM = 0.8
"""The share of a round's change of log weight that the next repeats. This speeds up paths that must
lose nearly all their weight."""
_MIN_LOG_WEIGHT = -600.0
"""Limit for a whole path, so that the product of its weights does not underflow."""
_CACHE_SIZE = 1_000


@dataclass(frozen=True, eq=False)
class _Layer:
    """The arcs from the states at one distance to the states one hop closer."""

    demand: FloatArray
    """Bytes [states] that start in each state of this layer."""
    tail: IntArray
    """The state of this layer that each arc leaves."""
    head: IntArray
    """The state of the next layer that each arc enters."""
    link: IntArray
    """The link of each arc."""
    share: FloatArray
    """Each arc's share of the rate of all arcs with the same tail."""


class Balancer:
    """Balances traffic between the switches `ends`, which are sorted.

    Parallel cables count as one link. A state is encoded as the integer
    (index of its target in `ends`) * (number of switches) + (its switch).
    """

    def __init__(self, cabling: Cabling, ends: IntArray) -> None:
        self._ends = ends
        self._switch_count = len(cabling.switches)

        # A cable leads from the switch `tail` to the switch `head`. Merge parallel cables into
        # links, which also sorts the links by the switch that they leave.
        cable_keys = cabling.tail * self._switch_count + cabling.head
        link_keys, link_of_cable = np.unique(cable_keys, return_inverse=True)
        self._from_switch, self._to_switch = np.divmod(link_keys, self._switch_count)
        self._rate = np.bincount(link_of_cable, cabling.rate)
        self._first_link = np.searchsorted(self._from_switch, np.arange(self._switch_count + 1))

        self._cache: dict[tuple[bytes, bytes, float], float] = {}
        self.hops = self._distances()
        """Hops [switch, index of a target in `ends`]; -1 where there is no path."""

    def _distances(self) -> NDArray[np.int32]:
        """Return `hops`, by breadth-first search backwards from all targets at once."""
        hops = np.full((self._switch_count, len(self._ends)), -1, np.int32)
        senders, first_link = np.unique(self._from_switch, return_index=True)
        frontier = np.arange(self._switch_count)[:, None] == self._ends  # [switch, target]
        distance = 0
        while frontier.any():
            hops[frontier] = distance

            # A switch joins a target's frontier if one of its links enters that frontier. With a
            # bit per target, this is an OR over the links of each switch.
            bits = np.packbits(frontier, axis=1)
            neighbour_bits = np.bitwise_or.reduceat(bits[self._to_switch], first_link)
            frontier[senders] = np.unpackbits(neighbour_bits, axis=1, count=len(self._ends))
            frontier &= hops < 0
            distance += 1
        return hops

    def time(self, source: IntArray, target: IntArray, size: FloatArray, min_time: float) -> float:
        """Return the seconds of the busiest link, but at least `min_time`.

        A flow is spread over *rails*, one for each NIC of a server that it uses. `source` and
        `target` are switches [flow, rail], and `size` is bytes [flow] on each rail.
        """
        crosses = source != target
        if not crosses.any():
            return min_time

        # Add up the flows that start in the same state.
        target_index = np.searchsorted(self._ends, target[crosses])
        flow_states = target_index * self._switch_count + source[crosses]
        start_states, state_of_flow = np.unique(flow_states, return_inverse=True)
        flow_sizes = np.broadcast_to(size[:, None], crosses.shape)[crosses]
        demand = sum_by(state_of_flow, flow_sizes, len(start_states))

        key = (start_states.tobytes(), demand.tobytes(), min_time)
        if key not in self._cache:
            if len(self._cache) >= _CACHE_SIZE:
                self._cache.clear()
            self._cache[key] = self._balance(self._layers(start_states, demand), min_time)
        return self._cache[key]

    def _layers(self, sources: IntArray, demand: FloatArray) -> list[_Layer]:
        """Return the layers, the farthest first, for `demand` bytes from the states `sources`."""
        distance_of = self.hops.T.ravel()  # By state.
        source_distance = distance_of[sources]

        layers = []
        states = sources[source_distance == source_distance.max()]
        for distance in range(source_distance.max(), 0, -1):
            # Of the links out of each state's switch, keep those that get closer to its target.
            switch = states % self._switch_count
            encoded_target = states - switch
            tail, link = self._links_out_of(switch)
            next_state = encoded_target[tail] + self._to_switch[link]
            closer = np.flatnonzero(distance_of[next_state] == distance - 1)
            tail, link, next_state = tail[closer], link[closer], next_state[closer]

            starts_here = source_distance == distance
            layer_demand = np.zeros(len(states))
            layer_demand[np.searchsorted(states, sources[starts_here])] = demand[starts_here]

            # The next layer has the states that these arcs reach, and those where flows start.
            is_in_next_layer = np.zeros(len(distance_of), bool)
            is_in_next_layer[next_state] = True
            is_in_next_layer[sources[source_distance == distance - 1]] = True
            index_in_next_layer = is_in_next_layer.cumsum() - 1

            rate = self._rate[link]
            share = rate / np.bincount(tail, rate)[tail]
            head = index_in_next_layer[next_state]
            layers.append(_Layer(demand=layer_demand, tail=tail, head=head, link=link, share=share))
            states = np.flatnonzero(is_in_next_layer)
        return layers

    def _links_out_of(self, switches: IntArray) -> tuple[IntArray, IntArray]:
        """Return an index into `switches`, and a link, for every link that leaves one of them.

        A switch with the links 5 and 6, and one with link 2, give [0, 0, 1] and [5, 6, 2].
        """
        first_link = self._first_link[switches]
        degree = self._first_link[switches + 1] - first_link
        listed_before = degree.cumsum() - degree
        index = np.repeat(np.arange(len(switches)), degree)
        return index, np.arange(len(index)) + (first_link - listed_before)[index]

    def _balance(self, layers: list[_Layer], min_time: float) -> float:
        """Return the busiest link's seconds in the best round, but at least `min_time`."""
        arcs = sum(len(layer.link) for layer in layers)
        rounds = min(max(_WORK // arcs, _MIN_ROUNDS), _MAX_ROUNDS)

        best_time = np.inf
        log_weight = np.zeros(len(self._rate))
        change = np.zeros(len(self._rate))
        for margin in np.geomspace(*_MARGINS, rounds):
            times = _loads(layers, np.exp(log_weight)) / self._rate
            best_time = min(best_time, float(times.max()))
            if best_time <= min_time * (1 + 1e-12):
                return min_time

            # A link above the goal loses weight, and one below it regains weight, up to 1.
            goal = best_time * (1 - margin)
            load_ratio = np.maximum(times / goal, 1e-9)  # Positive, for the logarithm.

            # A path has one link per layer, and their changes add up. So the step and the lower
            # limit of a link's log weight are divided by the number of layers.
            step = _MOMENTUM * change - 2 * np.log(load_ratio) / len(layers)
            change = np.clip(log_weight + step, _MIN_LOG_WEIGHT / len(layers), 0) - log_weight
            log_weight = log_weight + change
        return best_time


def _loads(layers: list[_Layer], weight: FloatArray) -> FloatArray:
    """Return bytes [links] when a path's share is proportional to the product of its weights."""
    # Backwards from the targets: `path_weight` sums the weights of all paths from each state to
    # its target. A state splits its traffic in proportion to what each arc adds to that sum.
    splits = []
    path_weight = np.ones(layers[-1].head.max() + 1)  # For the states at their targets.
    for layer in reversed(layers):
        arc_weight = layer.share * weight[layer.link] * path_weight[layer.head]
        path_weight = np.bincount(layer.tail, arc_weight)
        splits.append(arc_weight / path_weight[layer.tail])

    # Forwards: a state passes on its own demand and what the previous layer's arcs deliver.
    loads = np.zeros(len(weight))
    arc_bytes = np.zeros(0)
    arc_heads = np.zeros(0, np.int64)
    for layer, split in zip(layers, reversed(splits), strict=True):
        state_bytes = layer.demand + np.bincount(arc_heads, arc_bytes, len(layer.demand))
        arc_bytes = state_bytes[layer.tail] * split
        arc_heads = layer.head
        loads += np.bincount(layer.link, arc_bytes, len(weight))
    return loads
