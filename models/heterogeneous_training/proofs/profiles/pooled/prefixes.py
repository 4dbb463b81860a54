"""Lagrangian shortest-path bounds on the pipeline prefix that a partial plan leaves unassigned.

The labelling algorithm builds pipelines from the last stage backwards. For each suffix, it needs a
lower bound on the stages that must still come before it. These stages are a path in a DAG whose
nodes are the layer boundaries. Each arc is a possible stage, called an *option*: a range of layers
on a *kind* of stage, which is a pool of similar clusters, a TP degree and a recomputation (see
`pools`). The *load* of an option is its time per micro-batch.

The iteration time depends on the sum of the loads, which a shortest path minimises. Two things keep
this from being a plain shortest path problem.

First, GPUs are scarce. A *limit* is a set of clusters, from which all stages together cannot take
more GPUs than it has. The limits are relaxed by giving each GPU a weight (a dual variable) that
grows with its speed. An option then weighs as much as its GPUs. Several vectors of weights are
tried, and they are used in two ways:

- If the lightest path through the prefix outweighs the GPUs that are left, there is no completion.
- For any multiplier u >= 0, the loads of the prefix add up to at least
  (shortest path by load + u x weight) - u x (weight of the GPUs left).

Second, the iteration time also depends on two maxima over the stages, and maxima are not additive
along a path. One is the largest load, or *peak*. The other is the largest *tail*, a further time of
each stage that a subclass defines, such as its gradient synchronisation. So the plans are divided
into *boxes*, such as "peak from 10 to 12 ms, and largest tail from 50 to 70 ms". A plan in this box
has no option above 12 ms or 70 ms, and is charged at least 10 ms and 50 ms for the two maxima.
Shortest paths are computed for each box, and boxes whose bound reaches the cutoff are discarded.

The arguments of `effort.spend` are tuning values that estimate microseconds.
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
"""A factor that allows for rounding errors."""

# Any values of the following give valid bounds; these are tuning values.
_EXPONENTS = np.array([1.0, 0.0, 0.7, 1.3])
"""Each weight vector gives a GPU its speed to one of these powers. The speed is that of the GPU's
*tier*, a class of similarly fast clusters. The power 0 simply counts the GPUs."""
_MULTIPLIERS = np.array([0.0, 1.0, 3.0, 8.0])
"""Lagrange multipliers of the first weight vector, in units of the smallest sum of loads."""
_ROUNDS = 3
"""How often `narrow` splits the boxes that remain."""

# Shortest paths are computed for several costs at once, each in a column. The first columns have
# the weight of the GPUs, by each weight vector. The others have load + u x weight, for each
# multiplier u.
_FIRST_WEIGHT = 0
"""The index of the first weight vector, and so of its column."""
_PLAIN_LOAD = len(_EXPONENTS)
"""The first column after the weights. Its multiplier is 0, so it has the load alone."""


class StageOptions(NamedTuple):
    """Stages with the layers from `start` to before `end`, sorted by `end`."""

    kind: IntArray
    start: IntArray
    end: IntArray
    load: FloatArray
    tail: FloatArray
    """Lower bounds in seconds, whatever the neighbouring stages are."""

    def take(self, rows: IntArray | NDArray[np.bool_]) -> "StageOptions":
        """Return the given options."""
        return StageOptions._make(column[rows] for column in self)


class Boxes(NamedTuple):
    """Ranges of the largest load and of the largest tail in seconds, with one entry per box."""

    low_peak: FloatArray
    high_peak: FloatArray
    low_tail: FloatArray
    high_tail: FloatArray

    @classmethod
    def grid(cls, peaks: FloatArray, tails: FloatArray) -> "Boxes":
        """Return the cells of the grid with these ascending edges."""
        row, column = np.divmod(np.arange((len(peaks) - 1) * (len(tails) - 1)), len(tails) - 1)
        return cls(peaks[row], peaks[row + 1], tails[column], tails[column + 1])

    def hull(self) -> "Boxes":
        """Return the smallest single box that contains all boxes."""
        peaks = np.array([self.low_peak.min(), self.high_peak.max()])
        tails = np.array([self.low_tail.min(), self.high_tail.max()])
        return Boxes.grid(peaks, tails)

    def take(self, mask: NDArray[np.bool_]) -> "Boxes":
        """Return the given boxes."""
        return Boxes._make(limits[mask] for limits in self)


def geometric_edges(low: float, high: float, cells: int) -> FloatArray:
    """Return the edges of `cells` intervals from `low` to just above `high`.

    They are spaced geometrically, but over a factor of at most 100, since `low` may be 0.
    """
    high = max(low, high) * SLACK
    ratio = max(low / high, 0.01) if high else 1.0

    # The exponents fall from 1 to 0, so the edges rise from `ratio` x `high` to `high`. The first
    # edge is then replaced by `low`.
    return np.append(low, high * ratio ** np.linspace(1, 0, cells + 1)[1:])


class PrefixBounds(ABC):
    """The bounds for one `family` of configurations, and for all its `data_degrees` at once.

    These DP degrees have equally many micro-batches, and `family` has the smallest of them. A
    subclass defines the iteration time. It summarises each pipeline suffix by a *label* of a few
    times; an argument `times` holds many labels as `[component, label]`.

    Attributes
    ----------
    supply
        The GPUs per replica in each of the limits of `pools`.
    options
        The stages that a plan may have. `narrow` removes some.
    min_load_sum
        The smallest sum of loads of any plan, if GPUs were unlimited.
    root_bound
        A lower bound in seconds on all plans; infinite if there is none.
    boxes
        The boxes that contain all plans of interest. `narrow` splits them and removes some.
    """

    def __init__(
        self, pools: Pools, family: Configuration, data_degrees: list[int], effort: Effort
    ) -> None:
        view = pools.view
        self.pools = pools
        self.family = family
        self.data_degrees = data_degrees
        self.effort = effort
        self.batches = view.batches(family.data, family.micro_batch)
        self.supply = pools.supply(family.data)
        self._state_bytes = view.state_bytes(max(data_degrees), family.sharded)
        self._limit_weights = self._weights_of_limits()
        self.options = self._all_options()

        # The shortest paths to each layer, as `[layer, box, column]`. There is a column for each
        # weight vector, and then one for each multiplier. `narrow` computes them.
        self._paths = np.zeros((view.layers + 1, 0, 0))

        self.min_load_sum = float(self.min_sums(self.options.load[None])[0])
        self.root_bound = np.inf
        self.boxes = Boxes(*np.zeros((4, 0)))
        if self.min_load_sum < np.inf:
            self.root_bound, self.boxes = self._first_box()

    def _weights_of_limits(self) -> FloatArray:
        """Return the weight of one GPU in each limit, as `[limit, weight vector]`."""
        # Limit t holds the tiers from the fastest to t, so a GPU counts in the limit of its own
        # tier and in those of all slower tiers. For these weights to add up to that of its tier,
        # each limit gets the difference to the next tier. For example, tier weights (5, 3, 2) give
        # the limits (2, 1, 2). The remaining limits, which are those of single pools, get no
        # weight.
        tier_weights = self.pools.speeds[:, None] ** _EXPONENTS
        weights = np.zeros((len(self.pools.limits), len(_EXPONENTS)))
        weights[: len(tier_weights)] = -np.diff(tier_weights, axis=0, append=0)

        # All GPUs together get the weight 1.
        return np.asarray(weights / np.maximum(self.supply @ weights, 1e-300))

    def _all_options(self) -> StageOptions:
        """Return every stage that the family allows and that has finite costs."""
        pools = self.pools
        family = self.family

        # A single replica cannot span regions.
        suits_family = [
            tensor in family.tensors
            and recompute in family.recomputes
            and (max(self.data_degrees) > 1 or not pool.spans_regions)
            for pool, tensor, recompute in pools.kinds
        ]
        has_gpus = (pools.demand <= self.supply).all(axis=1)
        is_allowed = np.logical_and(suits_family, has_gpus)

        work = self.tables.work
        self.effort.spend(300 + work.size // 50)

        # With `end` as the first axis, `nonzero` sorts the options by it.
        is_option = np.isfinite(work) & is_allowed[:, None, None]
        end, kind, start = np.nonzero(is_option.transpose(2, 0, 1))
        options = self._with_costs(kind, start, end, np.flatnonzero(is_allowed))
        return options.take(np.isfinite(options.load + options.tail))

    @property
    def tables(self) -> StageTables:
        """The costs of all stages. They are not stored here, since `pools` caches only a few."""
        return self.pools.tables(self.family.micro_batch, self._state_bytes)

    @abstractmethod
    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        """Return these stages with their costs, if their neighbours are the best allowed kinds."""

    @abstractmethod
    def _first_box(self) -> tuple[float, Boxes]:
        """Return a bound on all plans, and one box that contains them."""

    @abstractmethod
    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        """Return smaller boxes that cover the plans of the box `hull` that are below `cutoff`."""

    @abstractmethod
    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""

    @abstractmethod
    def extend_labels(
        self, times: FloatArray, next_kind: IntArray, stages: StageOptions, stage_count: int
    ) -> FloatArray:
        """Prepend one of `stages` to each suffix, and return the new labels.

        The suffixes begin with a stage of `next_kind`, and have `stage_count` stages afterwards.
        """

    @abstractmethod
    def seconds(self, times: FloatArray, prefix_loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return a bound as `[box, label]`, given the sum of the loads before each suffix."""

    @abstractmethod
    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where `times` are no worse than `others`, whatever stages come before them."""

    def in_flight(self, stage_count: int) -> int:
        """Return the fewest micro-batches in flight on the first stage of a suffix of this length.

        Under 1F1B, the stage holds one for itself and one for each later stage, but no more than an
        iteration has. The memory model of the Sailor simulator ignores that cap.
        """
        if self.pools.view.sailor_fits:
            return stage_count
        return min(stage_count, self.batches)

    def gpu_weights(self, gpus: IntArray) -> FloatArray:
        """Return the weights `[row, weight vector]` of GPUs per replica `[row, limit]`."""
        return np.asarray(gpus @ self._limit_weights)

    @property
    def shares(self) -> FloatArray:
        """The weight of each option by the first vector; those of a plan add up to at most 1."""
        return np.asarray(self.gpu_weights(self.pools.demand)[self.options.kind, _FIRST_WEIGHT])

    def min_sums(self, costs: FloatArray) -> FloatArray:
        """Return for each row of `costs[row, option]` its smallest sum over a plan's stages."""
        # A single box without penalties admits every option. The last node ends the whole model.
        one_open_box = np.zeros((costs.shape[1], 1))
        paths = self._shortest_paths(costs.T, one_open_box)
        return np.asarray(paths[-1, 0] / SLACK)

    def _shortest_paths(self, costs: FloatArray, penalty: FloatArray) -> FloatArray:
        """Return the cheapest stages for the layers before each layer, as `[layer, box, column]`.

        `costs` is `[option, column]`. `penalty` is `[option, box]`: 0 where the box admits the
        option, and otherwise infinite.
        """
        options = self.options
        layers = self.pools.view.layers
        box_count = penalty.shape[1]
        self.effort.spend(10 * layers + costs.size * box_count // 200)

        paths = np.zeros((layers + 1, box_count, costs.shape[1]))
        first_option = options.end.searchsorted(np.arange(layers + 2)).tolist()
        for end in range(1, layers + 1):
            arcs = slice(first_option[end], first_option[end + 1])
            via_arcs = paths[options.start[arcs]] + penalty[arcs, :, None] + costs[arcs, None]
            paths[end] = via_arcs.min(axis=0, initial=np.inf)
        return paths

    def narrow(self, cutoff: float) -> float:
        """Keep only the boxes and options of plans below `cutoff`; return a bound on these plans.

        This must be called before `bounds` and `prefix_requirements`.
        """
        bound = self.root_bound
        whole_model = np.array([self.pools.view.layers])

        for _ in range(_ROUNDS):
            if bound >= cutoff:
                break

            self.boxes = self._split(self.boxes.hull(), cutoff)
            is_admitted = self._drop_unused_options()
            penalty = np.where(is_admitted, 0, np.inf)

            # Each option gets a cost for each weight vector, and one for each multiplier.
            weights = self.gpu_weights(self.pools.demand)[self.options.kind]
            gpu_costs = weights[:, _FIRST_WEIGHT, None] * _MULTIPLIERS * self.min_load_sum
            lagrangian_loads = self.options.load[:, None] + gpu_costs
            self._paths = self._shortest_paths(np.hstack([weights, lagrangian_loads]), penalty)
            if len(self.boxes.low_peak) == 0:
                return cutoff

            # The empty suffix leaves the whole model and all GPUs to its prefix.
            box_bounds = self.bounds(whole_model, self.supply[None], self.empty_label())[:, 0]
            is_open = box_bounds < cutoff
            self.boxes = self.boxes.take(is_open)
            self._paths = self._paths[:, is_open]
            bound = max(bound, box_bounds.min())

        self._drop_unused_options()
        return float(bound)

    def _drop_unused_options(self) -> NDArray[np.bool_]:
        """Drop the options that no box admits; return a mask `[option, box]` for the others."""
        is_admitted = self.options.load[:, None] <= self.boxes.high_peak
        is_admitted &= self.options.tail[:, None] <= self.boxes.high_tail

        is_used = np.asarray(is_admitted.any(axis=1))
        self.options = self.options.take(is_used)
        return np.asarray(is_admitted[is_used])

    def bounds(self, start: IntArray, free_gpus: IntArray, times: FloatArray) -> FloatArray:
        """Return a bound on the iteration time of each suffix with any prefix, as `[box, label]`.

        The suffixes begin at the layers `start`, and leave `free_gpus[label, limit]` per replica.
        """
        self.effort.spend(60 + len(start) * len(self.boxes.low_peak) // 20)
        paths = self._paths.T  # [column, box, layer]

        # The columns of the weight vectors come before those of the multipliers.
        lightest_paths = paths[:_PLAIN_LOAD]
        lagrangian_paths = paths[_PLAIN_LOAD:]
        free_weights = self.gpu_weights(free_gpus).T * SLACK

        # Under every weight vector, the lightest prefix must not outweigh the free GPUs.
        pairs = zip(lightest_paths, free_weights, strict=True)
        has_gpus = np.all(
            [weight[:, start] <= free_weight for weight, free_weight in pairs], axis=0
        )

        # Each multiplier gives a Lagrangian bound on the loads of the prefix, and the best counts.
        prefix_loads = np.zeros(has_gpus.shape)
        for lagrangian, multiplier in zip(lagrangian_paths, _MULTIPLIERS, strict=True):
            value_of_free_gpus = multiplier * self.min_load_sum * free_weights[_FIRST_WEIGHT]
            prefix_loads = np.maximum(prefix_loads, lagrangian[:, start] - value_of_free_gpus)

        seconds = self.seconds(times, np.where(has_gpus, prefix_loads, 0), self.boxes)
        return np.where(has_gpus, seconds, np.inf)

    def prefix_requirements(self) -> tuple[FloatArray, FloatArray]:
        """Return two lower bounds for each option, which are valid in every box.

        The first is the weight of its GPUs and those of its prefix, by the first weight vector.
        The second is the sum of the loads of its prefix, in seconds.
        """
        prefix = self._paths.min(axis=1)[self.options.start]
        return (prefix[:, _FIRST_WEIGHT] + self.shares) / SLACK, prefix[:, _PLAIN_LOAD]
