"""Lower bounds on the iteration time from total work, pipeline bubble and memory.

They are valid for every placement. Let T be the iteration time, m the micro-batches, v the chunks
per stage and a_j the time of stage j per micro-batch.

Bubble: stage j waits for the first chunks of all earlier stages, forwards and backwards, so T >=
(a_0 + ... + a_(j-1)) / v + m a_j. Any k stages therefore work at most v T (1 - (1 - 1/(m v))^k) per
micro-batch, and the fastest GPUs are best placed first.

Work: no GPU is busy for longer than T. For any weights on the GPUs of each cluster (dual
variables), T is at least the least weighted GPU time of m passes through all layers, divided by the
total weight of a pipeline's GPUs.

A runner is a pair of a cluster and a TP degree on which a stage can run.
"""

import functools
import math
from collections.abc import Callable, Iterable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.view import Configuration, View


def runners(view: View, config: Configuration) -> list[tuple[int, int]]:
    """Return each cluster and tensor degree on which a replica of a stage can run."""
    least = 1 if view.may_mix else config.data
    return [
        (cluster, tensor)
        for cluster in view.alive
        for tensor in config.tensors
        if tensor * least <= view.clusters[cluster].gpus
        and not view.cannot_run(cluster, tensor, config.micro_batch)
    ]


def layer_seconds(view: View, config: Configuration, pairs: list[tuple[int, int]]) -> FloatArray:
    """Return the least forward and backward time as `[runner, layer]`."""
    costs = (view.layer_costs(*pair, config.micro_batch, config.recomputes[0]) for pair in pairs)
    return np.array([each.forward + each.backward for each in costs])


Pairs = tuple[tuple[int, int], ...]


class _WorkBounds:
    """The bounds of one instance, with caches for what does not depend on the DP degree."""

    def __init__(self, view: View) -> None:
        self.view = view
        self._speeds = functools.cache(self._speeds_of)
        self._memory = functools.cache(self._memory_of)

    def _speeds_of(
        self, pairs: Pairs, family: Configuration
    ) -> tuple[float, list[float], FloatArray, float]:
        """Return the model's least time, each runner's speed, GPU weights and least weighted time.

        The speed of a runner is relative to the fastest one, on the layer that suits it best.
        """
        seconds = layer_seconds(self.view, family, list(pairs))
        least = seconds.min(axis=0)
        speeds = np.maximum((least / np.maximum(seconds, 1e-300)).max(axis=1), 1e-300)
        clusters, tensors = np.array(pairs).T
        weights = np.zeros(len(self.view.clusters))
        np.maximum.at(weights, clusters, 1 / (tensors * seconds.sum(axis=1)))
        cheapest = ((weights[clusters] * tensors)[:, None] * seconds).min(axis=0).sum()
        return float(least.sum()), speeds.tolist(), weights, float(cheapest)

    def work(self, family: Configuration, pairs: Pairs) -> FloatArray:
        """Return the bound for 1, 2, ... stages on these runners, as far as the GPUs go."""
        view, data = self.view, family.data
        if not pairs:
            return np.zeros(0)
        least, speeds, weights, cheapest = self._speeds(pairs, family._replace(data=0))
        best, replicas, throughput, usable = np.zeros((4, len(view.clusters)))
        for (cluster, tensor), speed in zip(pairs, speeds, strict=True):
            gpus = view.clusters[cluster].gpus
            count = gpus // tensor if view.may_mix else gpus // tensor // data * data
            best[cluster] = max(best[cluster], speed)
            replicas[cluster] = max(replicas[cluster], count)
            throughput[cluster] = max(throughput[cluster], speed * gpus / (tensor * data))
            usable[cluster] = gpus / data if view.may_mix else gpus // data
        order = np.argsort(-best)
        stage = np.arange(min(int(replicas.sum()) // data, view.layers, view.pipelines[-1]))
        slowest = best[order[np.searchsorted(replicas[order].cumsum(), (stage + 1) * data)]]
        batches = view.batches(data, family.micro_batch)
        shares = (1 - 1 / (batches * family.interleave)) ** stage
        by_bubble = least / np.minimum((slowest * shares).cumsum(), throughput.sum())
        return np.asarray(batches * np.maximum(by_bubble, cheapest / (weights @ usable)))

    def _memory_of(self, pairs: Pairs, family: Configuration) -> FloatArray:
        """Return a layer's least parameters and activations, and free bytes: `[3, option, 1]`."""
        view, rows = self.view, []
        for pair in pairs:
            for recompute in family.recomputes:
                costs = view.layer_costs(*pair, family.micro_batch, recompute)
                parameters = costs.parameters.min() - (costs.tied if view.layers <= 2 else 0)
                rows.append(
                    (parameters, costs.kept.min(), view.memory_limit(*pair) - costs.workspace)
                )
        return np.array(rows).T[..., None]

    def most_layers(self, family: Configuration, pairs: Pairs, stages: int) -> FloatArray:
        """Return how many of the smallest layers the last 1, 2, ... stages can hold."""
        view = self.view
        parameters, kept, free = self._memory(pairs, family._replace(data=0))
        depth = np.minimum(np.arange(1, stages + 1), view.batches(family.data, family.micro_batch))
        layer_bytes = parameters * view.state_bytes(family.data, family.sharded) + depth * kept
        most = np.floor(free / np.maximum(layer_bytes, 1e-30) + 1e-9).max(axis=0, initial=0)
        return np.where(most > 0, most.cumsum(), 0)


def work_bounds(view: View, family: Configuration) -> FloatArray:
    """Return the bound for 1, 2, ... stages, as far as the GPUs go."""
    return _WorkBounds(view).work(family, tuple(runners(view, family)))


def group_of(view: View, family: Configuration) -> Configuration:
    """Return what the families share that are bounded together: all but the data degree.

    With equally many micro-batches, more replicas save neither work nor unsharded memory.
    """
    batches = view.batches(family.data, family.micro_batch)
    # The number of micro-batches is negated to tell it from a DP degree.
    return family._replace(data=family.data if family.sharded else -batches, stages=0)


def family_groups(view: View) -> Iterator[tuple[Configuration, list[int]]]:
    """Yield for each group its family with the least DP degree, and all its DP degrees."""
    groups: dict[Configuration, list[Configuration]] = {}
    for family in view.families():
        if not view.indivisible(family.data, family.micro_batch, 1, 1):
            groups.setdefault(group_of(view, family), []).append(family)
    return ((group[0], [family.data for family in group]) for group in groups.values())


def least_work_bound(view: View) -> float:
    """Return a bound on all configurations; infinite where none has a plan."""
    entries = _with_bounds(view, (family for family, _ in family_groups(view)), lambda: None)
    return min((bound for bound, _ in entries), default=math.inf)


def bounded_configurations(
    view: View, tick: Callable[[], None] = lambda: None
) -> list[tuple[float, Configuration]]:
    """Return every configuration that may have a plan with its bound, the lowest first."""
    return sorted(_with_bounds(view, view.families(), tick))


def _with_bounds(
    view: View, candidates: Iterable[Configuration], tick: Callable[[], None]
) -> list[tuple[float, Configuration]]:
    entries, calculator = [], _WorkBounds(view)
    for family in candidates:
        tick()
        degrees = family.data, family.micro_batch, family.interleave
        if view.indivisible(family.data, family.micro_batch, 1, 1) or not (
            pairs := tuple(runners(view, family))
        ):
            continue
        bounds = calculator.work(family, pairs).tolist()
        fits = (calculator.most_layers(family, pairs, len(bounds)) >= view.layers).tolist()
        entries += [
            (bounds[stages - 1], family._replace(stages=stages))
            for stages in view.pipelines
            if stages <= len(bounds) and fits[stages - 1] and not view.indivisible(*degrees, stages)
        ]
    return entries


def memory_shortfalls(view: View, family: Configuration, stages: int) -> FloatArray:
    """Return the bytes that the fullest of 1, 2, ... stages lacks at least, however layers are cut.

    A min-max partition by dynamic programming, in which every stage may take the GPUs with the
    most memory. A negative value proves nothing.
    """
    batches = view.batches(family.data, family.micro_batch)
    state = view.state_bytes(family.data, family.sharded)
    start, end = np.ogrid[: view.layers + 1, : view.layers + 1]
    tables = []
    for pair in runners(view, family):
        for recompute in family.recomputes:
            costs = view.layer_costs(*pair, family.micro_batch, recompute)
            fixed, kept = (
                np.cumsum([0, *x]) for x in (costs.parameters * state + costs.logits, costs.kept)
            )
            excess = fixed[end] - fixed[start] + costs.workspace - view.memory_limit(*pair)
            excess[0, -1] -= costs.tied * state
            tables.append((np.where(end > start, excess, np.inf), kept[end] - kept[start]))
    suffix_excess, shortfalls = np.where(end[0] == view.layers, -np.inf, np.inf), []
    for depth in range(1, stages + 1):
        stage_excess = np.min(
            [excess + min(depth, batches) * kept for excess, kept in tables], axis=0
        )
        suffix_excess = np.maximum(stage_excess, suffix_excess).min(axis=1)
        shortfalls.append(suffix_excess[0])
    return np.array(shortfalls)
