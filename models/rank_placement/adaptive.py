"""Adaptive routing: flows balanced over all shortest paths, without a solver.

Every switch starts by splitting a target's traffic in proportion to the rates of its links. Each
round then lowers the weight of the links that are close to the busiest one, and a path's share
follows the product of its weights (iterative scaling). Every round is a valid split, so the time
is achievable. It can exceed that of the best split, which may also use longer paths.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.topologies.fabrics.cabling import Cabling

_MOST_ROUNDS = 400
_FEWEST_ROUNDS = 20
_WORK = 20_000_000
"""Rounds times arcs of one phase, between these two limits."""
_MARGINS = (0.2, 0.001)
"""How far below the busiest link's time a link loses weight, in the first and the last round."""
_MOMENTUM = 0.8
"""Share of a round's change of weight that the next repeats; some paths must lose nearly all."""
_LEAST_LOG_WEIGHT = -600.0
"""Of a whole path, so that the product of its weights does not underflow."""
_REMEMBERED = 1_000


@dataclass(frozen=True, eq=False)
class _Layer:
    """The arcs from the (switch, target) pairs at one distance to the pairs one hop closer."""

    demand: FloatArray
    """Bytes[pair] that start here."""
    tail: IntArray
    head: IntArray
    link: IntArray
    share: FloatArray
    """Share[arc] of its tail's rate towards the target."""


class Balancer:
    """Balances traffic between some switches. Parallel cables count as one link."""

    def __init__(self, cabling: Cabling, ends: IntArray) -> None:
        self._count = count = len(cabling.switches)
        pairs, link = np.unique(cabling.tail * count + cabling.head, return_inverse=True)
        self._tail, self._head = np.divmod(pairs, count)
        self._rate = np.bincount(link, cabling.rate)
        self._ends = ends
        self._known: dict[tuple[bytes, bytes, float], float] = {}
        self.hops = np.full((count, len(ends)), -1, np.int32)
        """Hops[switch, position of a target in `ends`]; -1 where there is no path."""
        tails, first = np.unique(self._tail, return_index=True)
        reached, distance = np.arange(count)[:, None] == ends, 0
        while reached.any():  # Breadth first, from all targets at once, one bit each.
            self.hops[reached] = distance
            onward = np.bitwise_or.reduceat(np.packbits(reached, axis=1)[self._head], first)
            reached[tails] = np.unpackbits(onward, axis=1, count=len(ends))
            reached &= self.hops < 0
            distance += 1

    def time(self, source: IntArray, target: IntArray, size: FloatArray, floor: float) -> float:
        """Return the seconds of the busiest link, but at least `floor`.

        `source` and `target` are switch[flow, rail], and `size` is bytes[flow] on each rail.
        """
        crosses = source != target
        if not crosses.any():
            return floor
        keys = np.searchsorted(self._ends, target[crosses]) * self._count + source[crosses]
        pairs, pair = np.unique(keys, return_inverse=True)
        demand = sum_by(pair, np.broadcast_to(size[:, None], crosses.shape)[crosses], len(pairs))
        key = (pairs.tobytes(), demand.tobytes(), floor)
        if key not in self._known:
            if len(self._known) >= _REMEMBERED:
                self._known.clear()
            self._known[key] = self._balance(self._layers(pairs, demand), floor)
        return self._known[key]

    def _layers(self, pairs: IntArray, demand: FloatArray) -> list[_Layer]:
        """Return the shortest paths, farthest layer first; a pair is target x count + switch."""
        first = np.searchsorted(self._tail, np.arange(self._count + 1))
        hops = self.hops.T.ravel()
        layers, current = [], pairs[hops[pairs] == hops[pairs].max()]
        for distance in range(hops[pairs].max(), 0, -1):
            switch = current % self._count
            degree = first[switch + 1] - first[switch]
            tail = np.repeat(np.arange(len(current)), degree)
            link = np.arange(len(tail)) + (first[switch] - degree.cumsum() + degree)[tail]
            onward = (current - switch)[tail] + self._head[link]
            closer = np.flatnonzero(hops[onward] == distance - 1)
            tail, link, onward = tail[closer], link[closer], onward[closer]
            starting = np.zeros(len(current))
            here = hops[pairs] == distance
            starting[np.searchsorted(current, pairs[here])] = demand[here]
            is_next = np.zeros(len(hops), bool)
            is_next[onward] = is_next[pairs[hops[pairs] == distance - 1]] = True
            current, head = np.flatnonzero(is_next), (is_next.cumsum() - 1)[onward]
            rate = self._rate[link]
            layers.append(_Layer(starting, tail, head, link, rate / np.bincount(tail, rate)[tail]))
        return layers

    def _balance(self, layers: list[_Layer], floor: float) -> float:
        arcs = sum(len(layer.link) for layer in layers)
        rounds = min(max(_WORK // arcs, _FEWEST_ROUNDS), _MOST_ROUNDS)
        rate, best = self._rate, np.inf
        log_weight = change = np.zeros(len(rate))
        for margin in np.geomspace(*_MARGINS, rounds):
            times = _loads(layers, np.exp(log_weight)) / rate
            best = min(best, float(times.max()))
            if best <= floor * (1 + 1e-12):
                return floor
            excess = np.maximum(times / (best * (1 - margin)), 1e-9)
            # A path has one link per layer, so a larger step could overshoot.
            step = _MOMENTUM * change - 2 * np.log(excess) / len(layers)
            change = np.clip(log_weight + step, _LEAST_LOG_WEIGHT / len(layers), 0) - log_weight
            log_weight = log_weight + change
        return best


def _loads(layers: list[_Layer], weight: FloatArray) -> FloatArray:
    """Return bytes[link] when a path's share is proportional to the product of its weights."""
    splits, onward = [], np.ones(layers[-1].head.max() + 1)
    for layer in reversed(layers):
        through = layer.share * weight[layer.link] * onward[layer.head]
        onward = np.bincount(layer.tail, through)
        splits.append(through / onward[layer.tail])
    loads, carried, heads = np.zeros(len(weight)), np.zeros(0), np.zeros(0, np.int64)
    for layer, split in zip(layers, reversed(splits), strict=True):
        passing = layer.demand + np.bincount(heads, carried, len(layer.demand))
        carried, heads = passing[layer.tail] * split, layer.head
        loads += np.bincount(layer.link, carried, len(weight))
    return loads
