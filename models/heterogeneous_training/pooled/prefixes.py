"""What the first layers of a pipeline cost at least, by shortest paths with prices on GPUs.

An iteration takes sum of loads + (m - 1) peak + sync + update, where peak, sync and update are the
largest of any stage. A box is a range of peak and of sync, and so allows only some stages. If the
cheapest of them that hold the layers cost more than the GPUs that are left, there is no plan in it.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.pooled.pools import Pools
from planner.models.heterogeneous_training.recheck import Effort
from planner.models.heterogeneous_training.view import Setting

_EXPONENTS = np.array([1.0, 0.0, 0.7, 1.3])
"""Each list of prices is the speeds of the tiers to one of these powers."""
_MULTIPLIERS = np.array([0.0, 1.0, 3.0, 8.0])
"""What all GPUs are worth in a Lagrangian bound on the sum of loads, in least such sums."""
_CELLS, _ROUNDS = 6, 3
_SLACK = 1 + 1e-9


class Options(NamedTuple):
    """Stages with the layers from `start` to before `end`, sorted by `end`; seconds."""

    kind: IntArray
    start: IntArray
    end: IntArray
    work: FloatArray
    load: FloatArray
    """The work with the cheapest sends."""
    sync: FloatArray
    update: FloatArray
    depth: FloatArray


class Boxes(NamedTuple):
    """Ranges of the largest load and of the longest synchronisation, in seconds."""

    low_peak: FloatArray
    high_peak: FloatArray
    low_sync: FloatArray
    high_sync: FloatArray


class Prefixes:
    """The bounds for a `family` and for all `datas`, none below its own, with as many batches."""

    def __init__(self, pools: Pools, family: Setting, datas: list[int], effort: Effort) -> None:
        self.pools, self.family, self.effort = pools, family, effort
        self.batches = pools.view.batches(family.data, family.micro_batch)
        self.supply = pools.supply(family.data)
        self.options = self._options(datas)
        prices = pools.speeds[:, None] ** _EXPONENTS
        self._limit_prices = np.zeros((len(pools.limits), len(_EXPONENTS)))
        self._limit_prices[: len(prices)] = -np.diff(prices, axis=0, append=0)
        # Scaled so that all GPUs together cost 1.
        self._limit_prices /= np.maximum(self.supply @ self._limit_prices, 1e-300)
        self.floor, self._least_sum, self._least_update = np.inf, np.inf, np.inf
        self.boxes = Boxes(*np.zeros((4, 0)))
        self._paths = np.zeros((pools.view.layers + 1, 0, 0))
        if len(self.options.kind):
            self._average()

    def _options(self, datas: list[int]) -> Options:
        pools, tables = self.pools, self.pools.tables(self.family.micro_batch)
        offered = np.array([kind.tensor in self.family.tensors for kind in pools.kinds])
        offered &= (pools.demand <= self.supply).all(axis=1)
        offered &= [max(datas) > 1 or not kind.pool.spans_regions for kind in pools.kinds]
        end, kind, start = np.nonzero(
            (np.isfinite(tables.work) & offered[:, None, None]).transpose(2, 0, 1)
        )
        self.effort.spend(300 + tables.work.size // 50)
        send = tables.send[:, offered].min(axis=1, initial=np.inf)
        is_last = end == pools.view.layers
        down = np.where(is_last, 0, send[kind, end - 1])
        up = np.where(start > 0, send[kind, start], 0) * (1 + is_last)
        work, depth = tables.work[kind, start, end], tables.depth[kind, start, end]
        sync = pools.sync(datas, self.effort)[kind, start, end]
        update = tables.update[kind, start]
        every = Options(kind, start, end, work, work + down + up, sync, update, depth)
        return Options._make(x[np.isfinite(every.load + sync)] for x in every)

    def worth(self, gpus: IntArray) -> FloatArray:
        """Return the prices `[entry, list]` of GPUs per replica `[entry, limit]`."""
        return np.asarray(gpus @ self._limit_prices)

    def _shortest(self, costs: FloatArray, barred: FloatArray) -> FloatArray:
        """Return the cheapest stages for the layers before each, as `[layer, box, column]`.

        `costs` are `[option, column]`; `barred` is 0 or infinite as `[option, box]`.
        """
        own, layers = self.options, self.pools.view.layers
        self.effort.spend(10 * layers + costs.size * barred.shape[1] // 200)
        paths = np.zeros((layers + 1, barred.shape[1], costs.shape[1]))
        firsts = own.end.searchsorted(np.arange(layers + 2)).tolist()
        for end in range(1, layers + 1):
            at = slice(firsts[end], firsts[end + 1])
            longer = paths[own.start[at]] + barred[at, :, None] + costs[at, None]
            paths[end] = longer.min(axis=0, initial=np.inf)
        return paths

    def _average(self) -> None:
        """Set the floor and one box: a largest value is at least the mean, weighted by prices."""
        own = self.options
        share = self.worth(self.pools.demand)[own.kind, 0]
        whole = own.load + share * ((self.batches - 1) * own.load + own.sync + own.update)
        costs = np.array([whole, own.load, share * own.load, share * own.sync, share * own.update])
        least = self._shortest(costs.T, np.zeros((len(share), 1)))[-1, 0] / _SLACK
        self.floor, self._least_sum, peak, sync, self._least_update = least.tolist()
        if self.floor < np.inf:
            send = self.pools.tables(self.family.micro_batch).send
            highest = own.work.max() + 2 * send[np.isfinite(send)].max(initial=0)
            self.boxes = Boxes(*np.array([[peak], [highest], [sync], [own.sync.max()]]))

    def narrow(self, ceiling: float) -> float:
        """Keep the boxes and options of plans below `ceiling`; return a bound on these plans."""
        bounds = np.array([self.floor])
        for _ in range(_ROUNDS):
            if bounds.min(initial=np.inf) >= ceiling:
                break
            self.boxes = boxes = self._split(ceiling - self._least_sum - self._least_update)
            self._keep_options()
            own = self.options
            barred = (own.load[:, None] > boxes.high_peak) | (own.sync[:, None] > boxes.high_sync)
            prices = self.worth(self.pools.demand)[own.kind]
            priced_loads = own.load[:, None] + prices[:, :1] * _MULTIPLIERS * self._least_sum
            paths = self._shortest(np.hstack([prices, priced_loads]), np.where(barred, np.inf, 0))
            self._paths, nothing = paths, np.zeros(1)
            first = np.array([self.pools.view.layers])
            bounds = self._by_box(first, self.supply[None], nothing, nothing)[0]
            bounds += self._least_update
            self.boxes = Boxes._make(x[bounds < ceiling] for x in boxes)
            self._paths = paths[:, bounds < ceiling]
        self._keep_options()
        return max(self.floor, float(bounds.min(initial=np.inf)))

    def _split(self, seconds: float) -> Boxes:
        """Return a grid over all boxes, as far as (m - 1) peak + sync may be below `seconds`."""
        boxes, repeats = self.boxes, self.batches - 1
        peak, sync = boxes.low_peak.min(), boxes.low_sync.min()
        high_peak = min(boxes.high_peak.max(), (seconds - sync) / max(repeats, 1e-30))
        high_sync = min(boxes.high_sync.max(), seconds - repeats * peak)

        def edges(low: float, high: float) -> FloatArray:
            high = max(low, high) * _SLACK
            first = max(low / high, 0.01) if high else 1.0
            return np.append(low, high * first ** np.linspace(1, 0, _CELLS + 1)[1:])

        peaks, syncs = edges(peak, high_peak), edges(sync, high_sync)
        row, column = np.divmod(np.arange(_CELLS**2), _CELLS)
        grid = Boxes(peaks[row], peaks[row + 1], syncs[column], syncs[column + 1])
        return Boxes._make(x[repeats * grid.low_peak + grid.low_sync < seconds] for x in grid)

    def _keep_options(self) -> None:
        own, boxes = self.options, self.boxes
        inside = (own.load[:, None] <= boxes.high_peak) & (own.sync[:, None] <= boxes.high_sync)
        self.options = Options._make(x[inside.any(axis=1)] for x in own)

    def _by_box(
        self, start: IntArray, left: IntArray, peak: FloatArray, sync: FloatArray
    ) -> FloatArray:
        boxes, paths, worth = self.boxes, self._paths.T, self.worth(left).T * _SLACK
        is_open = (peak <= boxes.high_peak[:, None] * _SLACK) & (sync <= boxes.high_sync[:, None])
        for prices, funds in zip(paths, worth, strict=False):
            is_open &= prices[:, start] <= funds
        loads = np.zeros(is_open.shape)
        for priced, multiplier in zip(paths[len(worth) :], _MULTIPLIERS, strict=True):
            loads = np.maximum(loads, priced[:, start] - multiplier * self._least_sum * worth[0])
        repeated = (self.batches - 1) * np.maximum(peak, boxes.low_peak[:, None])
        seconds = loads + repeated + np.maximum(sync, boxes.low_sync[:, None])
        return np.where(is_open, seconds, np.inf).T

    def bound(
        self, start: IntArray, left: IntArray, peak: FloatArray, sync: FloatArray
    ) -> FloatArray:
        """Return the least loads before layer `start` + (m - 1) peak + sync, after `narrow`.

        Each entry is for later stages that have this `peak` and `sync` and leave the GPUs `left`.
        """
        self.effort.spend(60 + len(start) * len(self.boxes.low_peak) // 20)
        return np.asarray(self._by_box(start, left, peak, sync).min(axis=1, initial=np.inf))

    def needs(self) -> tuple[FloatArray, FloatArray]:
        """Return for each option the least price of it and all stages before, and of their loads.

        The price is by the first list, the loads in seconds. Both hold for any box.
        """
        before = self._paths.min(axis=1)[self.options.start]
        own = self.worth(self.pools.demand)[self.options.kind, 0]
        return (before[:, 0] + own) / _SLACK, before[:, len(_EXPONENTS)]
