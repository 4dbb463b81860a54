"""Lower bounds on the iteration time from total work and the pipeline bubble.

They are for per-layer costs, and are valid for every placement:

- `_bubble_bound`: a stage waits for the stages before it, and so loses a share of the iteration.
- `_total_work_bound`: no GPU is busy for longer than the iteration.
"""

import functools
import math
from collections.abc import Callable, Iterable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.proofs.profiles.families import (
    Runners,
    family_groups,
    layer_seconds,
    runners_of,
    without_dp,
)
from planner.models.heterogeneous_training.proofs.profiles.memory_bound import MemoryBounds
from planner.models.heterogeneous_training.view import Configuration, View

_TINY_SECONDS = 1e-300
_TINY_SPEED = 1e-300
"""Lower limits on divisors, which avoid a division by zero."""


class _Speeds(NamedTuple):
    """How fast the runners of a family process one micro-batch."""

    model_time: float
    """The time of all layers, each on its fastest runner."""
    relative_speeds: list[float]
    """The speed of each runner relative to the fastest, on the layer that suits it best."""
    gpu_weights: FloatArray
    """The weight of a GPU in each cluster: 1 / (its GPU seconds for the whole model)."""
    weighted_time: float
    """The weighted GPU time of all layers, each on its cheapest runner."""


class _Capacities(NamedTuple):
    """What each cluster offers to a family, at its best over the cluster's runners."""

    top_speed: FloatArray
    """The relative speed of one replica."""
    replicas: FloatArray
    """The number of replicas that the cluster can host."""
    total_speed: FloatArray
    """The sum of the relative speeds of all stages that it can host."""
    pipeline_gpus: FloatArray
    """The GPUs that it gives each of the `data` pipelines."""


def _cluster_capacities(view: View, data: int, runners: Runners, speeds: _Speeds) -> _Capacities:
    """Return the capacities, as arrays by cluster. A replica takes `tensor` GPUs, its TP degree."""
    top_speed, replicas, total_speed, pipeline_gpus = np.zeros((4, len(view.clusters)))
    for (cluster, tensor), speed in zip(runners, speeds.relative_speeds, strict=True):
        gpus = view.clusters[cluster].gpus
        if view.may_mix:
            replica_count = gpus // tensor
            pipeline_gpus[cluster] = gpus / data
        else:  # Only whole stages count.
            replica_count = gpus // tensor // data * data
            pipeline_gpus[cluster] = gpus // data

        top_speed[cluster] = max(top_speed[cluster], speed)
        replicas[cluster] = max(replicas[cluster], replica_count)
        total_speed[cluster] = max(total_speed[cluster], speed * gpus / (tensor * data))
    return _Capacities(top_speed, replicas, total_speed, pipeline_gpus)


def _fastest_stage_speeds(capacities: _Capacities, data: int, stages: int) -> FloatArray:
    """Return the speeds of `stages` stages that take their replicas from the fastest cluster on.

    A stage runs at the speed of its last replica, which is its slowest. For example, 3 replicas of
    speed 1 and 3 of speed 0.5 give stages of the speeds 1, 0.5 and 0.5 if `data` is 2.
    """
    by_speed = np.argsort(-capacities.top_speed)
    replicas_offered = capacities.replicas[by_speed].cumsum()
    replicas_needed = np.arange(1, stages + 1) * data
    cluster_of_last_replica = by_speed[np.searchsorted(replicas_offered, replicas_needed)]
    return capacities.top_speed[cluster_of_last_replica]


def _bubble_bound(
    speeds: _Speeds, capacities: _Capacities, family: Configuration, batches: int, stages: int
) -> FloatArray:
    """Return a lower bound on T / m for 1, 2, ..., `stages` stages.

    T is the iteration time, m the number of micro-batches, and a_j the time of stage j per
    micro-batch.

    1. Stage j waits for all earlier stages, forward and backward, so
       T >= a_0 + ... + a_(j-1) + m a_j.
    2. With equality throughout, a_0 = T / m, and the difference of two consecutive equations gives
       a_(j+1) = a_j (1 - 1/m). Stage j thus has the `busy_share` (1 - 1/m)^j of T.
    3. Later stages get less time, so the fastest GPUs are best placed first.
    4. The `pipeline_speed` is the sum of speed times busy share over the stages. They must together
       do the work of all layers, so T / m >= `model_time` / `pipeline_speed`.

    For example, two stages of speed 1 with m = 4 have the pipeline speed 1 + 3/4.
    """
    busy_share = (1 - 1 / batches) ** np.arange(stages)
    stage_speed = _fastest_stage_speeds(capacities, family.data, stages)

    # A cluster may reach its top speed and its most replicas only with different TP degrees. The
    # sum can then exceed the total speed of all clusters, which therefore caps it.
    pipeline_speed = np.minimum((stage_speed * busy_share).cumsum(), capacities.total_speed.sum())
    return np.asarray(speeds.model_time / pipeline_speed)


def _total_work_bound(speeds: _Speeds, capacities: _Capacities) -> float:
    """Return a lower bound on T / m for any number of stages.

    1. Give the GPUs of each cluster any weight (a dual variable).
    2. The m micro-batches of a pipeline need a weighted GPU time of at least m * `weighted_time`.
    3. No GPU is busy for longer than T, so the pipeline's GPUs offer at most T * `total_weight`.
    4. Hence T / m >= `weighted_time` / `total_weight`.
    """
    total_weight = speeds.gpu_weights @ capacities.pipeline_gpus
    return float(speeds.weighted_time / total_weight)


class _WorkBounds:
    """The bounds of one instance, with a cache that families of different DP degrees share."""

    def __init__(self, view: View) -> None:
        self.view = view
        self._cached_speeds = functools.cache(self._speeds)

    def time_bounds(self, family: Configuration, runners: Runners) -> FloatArray:
        """Return the bound in seconds for 1, 2, ... stages, as far as GPUs and layers suffice."""
        if not runners:
            return np.zeros(0)

        view = self.view
        batches = view.batches(family.data, family.micro_batch)
        speeds = self._cached_speeds(runners, without_dp(family))
        capacities = _cluster_capacities(view, family.data, runners, speeds)

        stages_with_gpus = int(capacities.replicas.sum()) // family.data
        max_allowed_stages = view.stage_counts[-1]
        max_stages = min(stages_with_gpus, view.layers, max_allowed_stages)

        by_bubble = _bubble_bound(speeds, capacities, family, batches, max_stages)
        by_work = _total_work_bound(speeds, capacities)
        return np.asarray(batches * np.maximum(by_bubble, by_work))

    def _speeds(self, runners: Runners, family: Configuration) -> _Speeds:
        seconds = layer_seconds(self.view, family, runners)  # [runner, layer]
        fastest = seconds.min(axis=0)
        speed_by_layer = fastest / np.maximum(seconds, _TINY_SECONDS)
        relative_speeds = np.maximum(speed_by_layer.max(axis=1), _TINY_SPEED)

        # A cluster takes the weight of its most efficient TP degree.
        clusters, tensors = np.array(runners).T
        gpu_weights = np.zeros(len(self.view.clusters))
        model_gpu_seconds = tensors * seconds.sum(axis=1)
        np.maximum.at(gpu_weights, clusters, 1 / model_gpu_seconds)
        weighted_seconds = (gpu_weights[clusters] * tensors)[:, None] * seconds

        return _Speeds(
            model_time=float(fastest.sum()),
            relative_speeds=relative_speeds.tolist(),
            gpu_weights=gpu_weights,
            weighted_time=float(weighted_seconds.min(axis=0).sum()),
        )


def work_bounds(view: View, family: Configuration) -> FloatArray:
    """Return the bound in seconds for 1, 2, ... stages, as far as GPUs and layers suffice."""
    return _WorkBounds(view).time_bounds(family, runners_of(view, family))


def least_work_bound(view: View) -> float:
    """Return a bound in seconds on all configurations; infinite where none has a plan."""
    # Among families that differ only in DP and have equally many micro-batches, the first of a
    # group has the smallest DP degree, and its bound holds for the others.
    families = (family for family, _ in family_groups(view))
    bounded = _with_bounds(view, families, tick=lambda: None)
    return min((bound for bound, _ in bounded), default=math.inf)


def bounded_configurations(
    view: View, tick: Callable[[], None] = lambda: None
) -> list[tuple[float, Configuration]]:
    """Return every configuration that may have a plan with its bound, the lowest bound first.

    `tick` is called once per family, and may raise an exception to stop the work.
    """
    return sorted(_with_bounds(view, view.families(), tick))


def _with_bounds(
    view: View, families: Iterable[Configuration], tick: Callable[[], None]
) -> list[tuple[float, Configuration]]:
    """Return the configurations of some families that may have a plan, each with its bound."""
    by_work = _WorkBounds(view)
    by_memory = MemoryBounds(view)
    bounded = []

    for family in families:
        tick()

        # `indivisible` tests whether the degrees fail to divide the batch or the layers. A family
        # that fails with a single stage fails with any number.
        if view.indivisible(family.data, family.micro_batch, interleave=1, stages=1):
            continue
        runners = runners_of(view, family)
        if not runners:
            continue

        # Both lists have an entry for 1, 2, ... stages.
        bounds = by_work.time_bounds(family, runners).tolist()
        may_fit = (by_memory.max_layers(family, runners, len(bounds)) >= view.layers).tolist()

        for stages in view.stage_counts:
            if stages > len(bounds) or not may_fit[stages - 1]:
                continue
            if not view.indivisible(family.data, family.micro_batch, family.interleave, stages):
                bounded.append((bounds[stages - 1], family._replace(stages=stages)))
    return bounded
