"""Lagrangian shortest-path bounds on the pipeline prefix that a partial plan leaves unassigned.

Layer boundaries are the nodes of a DAG, and candidate stages (options) its arcs. The GPU limits are
relaxed with several vectors of weights (dual variables). If the lightest path through a prefix
outweighs the GPUs that are left, no completion exists; adding multiples of the weights to the stage
times bounds their sum.

The iteration time depends on the sum of the stage loads (times per micro-batch), and on two maxima:
the largest load (the peak), and the largest tail, which a subclass defines. Maxima are not
additive, so their ranges are split into boxes, each of which admits only some arcs.
"""

from abc import ABC, abstractmethod
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools, StageTables
from planner.models.heterogeneous_training.view import Configuration

SLACK = 1 + 1e-9
"""Allows for rounding."""
_EXPONENTS = np.array([1.0, 0.0, 0.7, 1.3])
"""Each weight vector is the speeds of the tiers to one of these powers."""
_MULTIPLIERS = np.array([0.0, 1.0, 3.0, 8.0])
"""Lagrange multipliers of the GPU limit, in units of the least sum of loads."""
_ROUNDS = 3


class StageOptions(NamedTuple):
    """Stages with the layers from `start` to before `end`, sorted by `end`; least seconds."""

    kind: IntArray
    start: IntArray
    end: IntArray
    load: FloatArray
    tail: FloatArray


class Boxes(NamedTuple):
    """Ranges of the largest load and of the largest tail, in seconds."""

    low_peak: FloatArray
    high_peak: FloatArray
    low_tail: FloatArray
    high_tail: FloatArray

    @classmethod
    def grid(cls, peaks: FloatArray, tails: FloatArray) -> "Boxes":
        """Return the boxes between these rising edges."""
        row, column = np.divmod(np.arange((len(peaks) - 1) * (len(tails) - 1)), len(tails) - 1)
        return cls(peaks[row], peaks[row + 1], tails[column], tails[column + 1])

    def hull(self) -> "Boxes":
        """Return the one box that holds all."""
        peaks = np.array([self.low_peak.min(), self.high_peak.max()])
        return Boxes.grid(peaks, np.array([self.low_tail.min(), self.high_tail.max()]))


def geometric_edges(low: float, high: float, cells: int) -> FloatArray:
    """Return interval limits from `low` to just above `high`, spaced about geometrically."""
    high = max(low, high) * SLACK
    ratio = max(low / high, 0.01) if high else 1.0
    return np.append(low, high * ratio ** np.linspace(1, 0, cells + 1)[1:])


class PrefixBounds(ABC):
    """The bounds of a `family`, for the DP degrees `datas` with equally many micro-batches.

    A subclass defines the iteration time. It summarises pipeline suffixes by labels, whose
    `times` are `[component, label]`.
    """

    def __init__(
        self, pools: Pools, family: Configuration, datas: list[int], effort: Effort
    ) -> None:
        view = pools.view
        self.pools, self.family, self.datas, self.effort = pools, family, datas, effort
        self.batches = view.batches(family.data, family.micro_batch)
        self.supply = pools.supply(family.data)
        self._state_bytes = view.state_bytes(max(datas), family.sharded)
        weights = pools.speeds[:, None] ** _EXPONENTS
        self._limit_weights = np.zeros((len(pools.limits), len(_EXPONENTS)))
        self._limit_weights[: len(weights)] = -np.diff(weights, axis=0, append=0)
        # Scaled so that all GPUs together cost 1.
        self._limit_weights /= np.maximum(self.supply @ self._limit_weights, 1e-300)
        is_allowed = [
            tensor in family.tensors
            and recompute in family.recomputes
            and (max(datas) > 1 or not pool.spans_regions)
            for pool, tensor, recompute in pools.kinds
        ]
        allowed_kinds = np.logical_and(is_allowed, (pools.demand <= self.supply).all(axis=1))
        work = self.tables.work
        effort.spend(300 + work.size // 50)
        end, kind, start = np.nonzero(
            (np.isfinite(work) & allowed_kinds[:, None, None]).transpose(2, 0, 1)
        )
        every = self._with_costs(kind, start, end, np.flatnonzero(allowed_kinds))
        self.options = StageOptions._make(x[np.isfinite(every.load + every.tail)] for x in every)
        self._paths = np.zeros((view.layers + 1, 0, 0))
        """`[layer, box, column]`: a column per weight vector, then one per multiplier."""
        self.least_sum = float(self.least(self.options.load[None])[0])
        self.root_bound, self.boxes = np.inf, Boxes(*np.zeros((4, 0)))
        if self.least_sum < np.inf:
            self.root_bound, self.boxes = self._first_box()

    @property
    def tables(self) -> StageTables:
        """The costs of stages; only the latest are kept."""
        return self.pools.tables(self.family.micro_batch, self._state_bytes)

    @abstractmethod
    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        """Return these stages with their costs, next to the best of the `allowed_kinds`."""

    @abstractmethod
    def _first_box(self) -> tuple[float, Boxes]:
        """Return a bound on all plans, and a box that holds them."""

    @abstractmethod
    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        """Return boxes that cover the plans in one box that are below `cutoff`."""

    @abstractmethod
    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""

    @abstractmethod
    def extend_labels(
        self, times: FloatArray, later: IntArray, stages: StageOptions, count: int
    ) -> FloatArray:
        """Return labels of `count` stages: `stages`, then suffixes that begin with kind `later`."""

    @abstractmethod
    def seconds(self, times: FloatArray, loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return a bound as `[box, pipeline]`, if the stages before have these sums of `loads`."""

    @abstractmethod
    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where `times` dominate `others`, whatever stages come before them."""

    def in_flight(self, count: int) -> int:
        """Return the micro-batches that the first of `count` stages holds at least."""
        return count if self.pools.view.sailor_fits else min(count, self.batches)

    def gpu_weights(self, gpus: IntArray) -> FloatArray:
        """Return the weights `[entry, weight vector]` of GPUs per replica `[entry, limit]`."""
        return np.asarray(gpus @ self._limit_weights)

    @property
    def shares(self) -> FloatArray:
        """The weight of each option by the first vector; those of a plan add up to at most 1."""
        return np.asarray(self.gpu_weights(self.pools.demand)[self.options.kind, 0])

    def _shortest_paths(self, costs: FloatArray, penalty: FloatArray) -> FloatArray:
        """Return the cheapest stages for the layers before each, as `[layer, box, column]`.

        `costs` are `[option, column]`; `penalty` is 0 or infinite as `[option, box]`.
        """
        options, layers = self.options, self.pools.view.layers
        self.effort.spend(10 * layers + costs.size * penalty.shape[1] // 200)
        paths = np.zeros((layers + 1, penalty.shape[1], costs.shape[1]))
        firsts = options.end.searchsorted(np.arange(layers + 2)).tolist()
        for end in range(1, layers + 1):
            arcs = slice(firsts[end], firsts[end + 1])
            longer = paths[options.start[arcs]] + penalty[arcs, :, None] + costs[arcs, None]
            paths[end] = longer.min(axis=0, initial=np.inf)
        return paths

    def least(self, costs: FloatArray) -> FloatArray:
        """Return for each row of `[row, option]` the least sum over the stages of a plan."""
        no_penalty = np.zeros((costs.shape[1], 1))
        return np.asarray(self._shortest_paths(costs.T, no_penalty)[-1, 0] / SLACK)

    def narrow(self, cutoff: float) -> float:
        """Keep the boxes and options of plans below `cutoff`; return a bound on these plans."""
        bound, first = self.root_bound, np.array([self.pools.view.layers])
        for _ in range(_ROUNDS):
            if bound >= cutoff:
                break
            self.boxes = self._split(self.boxes.hull(), cutoff)
            penalty = np.where(self._keep_options(), 0, np.inf)
            weights = self.gpu_weights(self.pools.demand)[self.options.kind]
            loads = self.options.load[:, None] + weights[:, :1] * _MULTIPLIERS * self.least_sum
            self._paths = self._shortest_paths(np.hstack([weights, loads]), penalty)
            if not len(self.boxes.low_peak):
                return cutoff
            bounds = self.bounds(first, self.supply[None], self.empty_label())[:, 0]
            self.boxes = Boxes._make(x[bounds < cutoff] for x in self.boxes)
            self._paths = self._paths[:, bounds < cutoff]
            bound = max(bound, bounds.min())
        self._keep_options()
        return float(bound)

    def _keep_options(self) -> NDArray[np.bool_]:
        """Drop the options that no box allows; return `[option, box]` of the others."""
        options, boxes = self.options, self.boxes
        inside = options.load[:, None] <= boxes.high_peak
        inside &= options.tail[:, None] <= boxes.high_tail
        keep = inside.any(axis=1)
        self.options = StageOptions._make(x[keep] for x in options)
        return np.asarray(inside[keep])

    def bounds(self, start: IntArray, left: IntArray, times: FloatArray) -> FloatArray:
        """Return `seconds` of stages from layer `start` on that leave the GPUs `left`."""
        self.effort.spend(60 + len(start) * len(self.boxes.low_peak) // 20)
        paths, available = self._paths.T, self.gpu_weights(left).T * SLACK
        is_affordable = np.all(
            [x[:, start] <= y for x, y in zip(paths, available, strict=False)], 0
        )
        loads = np.zeros(is_affordable.shape)
        for lagrangian, multiplier in zip(paths[len(available) :], _MULTIPLIERS, strict=True):
            credit = multiplier * self.least_sum * available[0]
            loads = np.maximum(loads, lagrangian[:, start] - credit)
        seconds = self.seconds(times, np.where(is_affordable, loads, 0), self.boxes)
        return np.where(is_affordable, seconds, np.inf)

    def prefix_requirements(self) -> tuple[FloatArray, FloatArray]:
        """Return for each option the least weight with its prefix, and the prefix's least load.

        The weight is by the first vector, and the load in seconds. Both are valid for every box.
        """
        before = self._paths.min(axis=1)[self.options.start]
        return (before[:, 0] + self.shares) / SLACK, before[:, len(_EXPONENTS)]
