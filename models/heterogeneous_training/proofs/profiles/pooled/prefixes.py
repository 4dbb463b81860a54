"""Lagrangian shortest-path bounds on the pipeline prefix that a partial plan leaves unassigned.

The labelling algorithm builds pipelines from the last stage backwards. For each suffix, it needs a
lower bound on the stages that must still come before it. These stages are a path in a DAG whose
nodes are the layer boundaries, and whose arcs are the possible stages (`StageOptions`).

A stage's *load* is its time per micro-batch, and its *tail* a further time, such as gradient sync.
A shortest path minimises the sum of the loads. Two things keep this from being the whole problem:

- GPUs are scarce. Their limits are relaxed with Lagrange multipliers, in `PrefixBounds.bounds`.
- The iteration time also depends on the largest load (the *peak*) and the largest tail. Plans are
  therefore divided into *boxes*, each a range of peaks and of tails with its own shortest paths.

`effort.spend` takes estimated microseconds. The factor `SLACK`, just above 1, allows for rounding.
"""

from abc import ABC, abstractmethod

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.options import (
    SLACK,
    Boxes,
    StageOptions,
    shortest_paths,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.stage_kinds import StageTables
from planner.models.heterogeneous_training.view import Configuration

# Any values of the following give valid bounds.
_EXPONENTS = np.array([1.0, 0.0, 0.7, 1.3])
"""Each *weight vector* gives every GPU a weight: its speed to one of these powers."""
_MULTIPLIERS = np.array([0.0, 1.0, 3.0, 8.0])
"""Lagrange multipliers of the weight by speed, in units of `PrefixBounds.min_load_sum`."""
_ROUNDS = 3
"""How often `narrow` splits the boxes that remain."""

_BY_SPEED = 0
"""The index of the weight vector with the exponent 1, in which a GPU weighs its speed."""
_PLAIN_LOAD = 0
"""The index of the multiplier 0, under which a stage costs only its load."""


class PrefixBounds(ABC):
    """The bounds for one `family` of configurations, and for all its `data_degrees` at once.

    The configurations differ in their data-parallel degree, but have equally many micro-batches.
    `family` is the one with the smallest degree. A stage has a range of layers and a *kind*, which
    is a *pool* of similar clusters to run on, a tensor-parallel degree and a recomputation.

    A subclass defines the iteration time. It summarises each pipeline suffix by a *label* of a few
    times; an argument `times` holds many labels as `[component, label]`.

    Attributes
    ----------
    supply
        The GPUs that one replica has in each *limit*. A limit is a set of clusters, from which all
        stages together cannot take more GPUs than it has.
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

        # `narrow` computes these shortest paths from the first layer to each other one.
        self._lightest_paths = np.zeros((view.layers + 1, 0, 0))
        """The least weight of a prefix's GPUs, as `[layer, box, weight vector]`."""
        self._lagrangian_paths = np.zeros((view.layers + 1, 0, 0))
        """The least load + multiplier x weight of a prefix, as `[layer, box, multiplier]`."""

        self.min_load_sum = float(self.min_sums(self.options.load[None])[0])
        self.root_bound = np.inf
        self.boxes = Boxes(*np.zeros((4, 0)))  # No boxes: each of the four limits is empty.
        if self.min_load_sum < np.inf:
            self.root_bound, self.boxes = self._first_box()

    def _weights_of_limits(self) -> FloatArray:
        """Return the weight that a GPU gets from each limit, as `[limit, weight vector]`.

        Clusters are grouped into *tiers* by speed, and limit t holds the tiers from the fastest to
        t. A GPU thus counts in the limits of its own tier and of all slower tiers, whose weights
        must add up to the GPU's weight. For example, the tier weights (5, 3, 2) give the limits
        (2, 1, 2), since 5 = 2 + 1 + 2 and 3 = 1 + 2. Any further limits get no weight.
        """
        tier_weights = self.pools.speeds[:, None] ** _EXPONENTS  # [tier, weight vector]
        weights = np.zeros((len(self.pools.limits), len(_EXPONENTS)))
        weights[: len(tier_weights)] = -np.diff(tier_weights, axis=0, append=0)

        # All GPUs together get the weight 1.
        return np.asarray(weights / np.maximum(self.supply @ weights, 1e-300))

    def _all_options(self) -> StageOptions:
        """Return every stage that the family allows and that has finite costs."""
        pools = self.pools
        family = self.family

        # A stage needs several replicas to span regions, which are groups of well-linked clusters.
        suits_family = [
            tensor in family.tensors
            and recompute in family.recomputes
            and (max(self.data_degrees) > 1 or not pool.spans_regions)
            for pool, tensor, recompute in pools.kinds
        ]
        gpus_needed = pools.demand  # Per replica, as `[kind, limit]`.
        has_gpus = (gpus_needed <= self.supply).all(axis=1)
        is_allowed = np.logical_and(suits_family, has_gpus)

        work = self.tables.work  # [kind, start, end]; infinite if the stage cannot run.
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
        iteration has.
        """
        if self.pools.view.sailor_fits:  # The Sailor simulator's memory model has no such cap.
            return stage_count
        return min(stage_count, self.batches)

    def gpu_weights(self, gpus: IntArray) -> FloatArray:
        """Return the weights `[row, weight vector]` of GPUs per replica `[row, limit]`."""
        return np.asarray(gpus @ self._limit_weights)

    @property
    def shares(self) -> FloatArray:
        """Each option's share of all GPUs, by speed; those of a plan add up to at most 1."""
        return np.asarray(self.gpu_weights(self.pools.demand)[self.options.kind, _BY_SPEED])

    def min_sums(self, costs: FloatArray) -> FloatArray:
        """Return for each row of `costs[row, option]` its smallest sum over a plan's stages."""
        no_penalty = np.zeros((costs.shape[1], 1))  # A single box, which admits every option.
        paths = self._shortest_paths(costs.T, no_penalty)
        through_all_layers = paths[-1, 0]
        return np.asarray(through_all_layers / SLACK)

    def _shortest_paths(self, costs: FloatArray, penalty: FloatArray) -> FloatArray:
        """Return the `shortest_paths` through the options, as `[layer, box, column]`.

        Each column of `costs[option, column]` has its own paths. `penalty[option, box]` is 0 if the
        box admits the option, and otherwise infinite.
        """
        layers = self.pools.view.layers
        box_count = penalty.shape[1]
        self.effort.spend(10 * layers + costs.size * box_count // 200)
        return shortest_paths(self.options, layers, costs, penalty)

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
            self._compute_paths()
            if len(self.boxes.low_peak) == 0:  # No box is left, so no plan is below the cutoff.
                return cutoff

            # The empty suffix leaves the whole model and all GPUs to its prefix.
            box_bounds = self.bounds(whole_model, self.supply[None], self.empty_label())[:, 0]
            is_open = box_bounds < cutoff
            self.boxes = self.boxes.take(is_open)
            self._lightest_paths = self._lightest_paths[:, is_open]
            self._lagrangian_paths = self._lagrangian_paths[:, is_open]
            bound = max(bound, box_bounds.min())

        self._drop_unused_options()
        return float(bound)

    def _compute_paths(self) -> None:
        """Compute the lightest and the Lagrangian shortest paths in each box."""
        is_admitted = self._drop_unused_options()
        penalty = np.where(is_admitted, 0, np.inf)

        # Each option has a cost for each weight vector, and one for each multiplier.
        weights = self.gpu_weights(self.pools.demand)[self.options.kind]
        gpu_costs = weights[:, _BY_SPEED, None] * _MULTIPLIERS * self.min_load_sum
        lagrangian_loads = self.options.load[:, None] + gpu_costs

        # One pass over the layers serves both kinds of cost.
        paths = self._shortest_paths(np.hstack([weights, lagrangian_loads]), penalty)
        self._lightest_paths = paths[:, :, : len(_EXPONENTS)]
        self._lagrangian_paths = paths[:, :, len(_EXPONENTS) :]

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
        The GPUs of a prefix cannot outweigh these free ones, which has two consequences:

        1. If even the lightest prefix outweighs them, the suffix cannot be completed.
        2. For any multiplier u >= 0, the loads of the prefix add up to at least
           (shortest path by load + u x weight) - u x (weight of the free GPUs).
        """
        self.effort.spend(60 + len(start) * len(self.boxes.low_peak) // 20)
        free_weights = self.gpu_weights(free_gpus).T * SLACK  # [weight vector, label]

        # (1) The test must pass under every weight vector. Each transposed path is `[box, layer]`.
        pairs = zip(self._lightest_paths.T, free_weights, strict=True)
        has_gpus = np.all(
            [lightest[:, start] <= free_weight for lightest, free_weight in pairs], axis=0
        )

        # (2) The best multiplier counts.
        prefix_loads = np.zeros(has_gpus.shape)
        for lagrangian, multiplier in zip(self._lagrangian_paths.T, _MULTIPLIERS, strict=True):
            value_of_free_gpus = multiplier * self.min_load_sum * free_weights[_BY_SPEED]
            prefix_loads = np.maximum(prefix_loads, lagrangian[:, start] - value_of_free_gpus)

        seconds = self.seconds(times, np.where(has_gpus, prefix_loads, 0), self.boxes)
        return np.where(has_gpus, seconds, np.inf)

    def prefix_requirements(self) -> tuple[FloatArray, FloatArray]:
        """Return two lower bounds for each option, which are valid in every box.

        The first is the share of all GPUs, by speed, that the option and its prefix take together.
        The second is the sum of the loads of its prefix, in seconds.
        """
        start = self.options.start
        prefix_share = self._lightest_paths.min(axis=1)[start, _BY_SPEED]
        prefix_loads = self._lagrangian_paths.min(axis=1)[start, _PLAIN_LOAD]
        return (prefix_share + self.shares) / SLACK, prefix_loads
