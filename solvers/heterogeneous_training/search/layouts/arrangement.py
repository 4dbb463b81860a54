"""Greedy construction and random neighbourhood moves for placing pipeline stages on clusters.

An *arrangement* says, in pipeline order, how many data-parallel replicas of each stage lie in each
cluster. A stage is *pure* if it uses one cluster, and *mixed* otherwise. Initial arrangements take
stages from the clusters that can hold the most layers, and try several orders of these clusters.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import combinations, combinations_with_replacement, groupby, permutations
from typing import NamedTuple

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.network import Part, Place, stage_pairs
from planner.models.heterogeneous_training.search_space.pipeline import (
    BACKWARD,
    FORWARD,
    OVERHEAD,
    SYNC,
    PipelineFactory,
)
from planner.models.heterogeneous_training.search_space.placements import spreading_error
from planner.models.heterogeneous_training.view import View
from planner.solvers.heterogeneous_training.search.layouts import parameters

_MOVES = 2 * ("move_run",) + ("reverse", "move_stage", "drop", "add", "replace") + 3 * ("swap",)
"""Drawn uniformly. A run is a maximal sequence of stages with the same allocation."""


class Allocation(NamedTuple):
    """The TP degree of a stage, and pairs of a cluster and its number of replicas."""

    tensor: int
    parts: tuple[tuple[int, int], ...]


Arrangement = tuple[Allocation, ...]


def arrangement_of(places: Sequence[Place]) -> Arrangement:
    """Return the arrangement of placed stages."""
    return tuple(
        Allocation(place.tensor, tuple((part.cluster, part.replicas) for part in place.parts))
        for place in places
    )


def allows_stage_count(view: View, degrees: Degrees, stages: int) -> bool:
    """Return whether a configuration can change to this number of stages within its family."""
    is_offered = stages in view.pipelines and (stages > 1) == (degrees.stages > 1)
    batch = degrees.data, degrees.micro_batch
    return is_offered and not view.indivisible(*batch, degrees.interleave, stages)


class Arranger:
    """Generates arrangements for one configuration; moves may change its number of stages."""

    def __init__(
        self,
        factory: PipelineFactory,
        degrees: Degrees,
        fastest_first: Sequence[int],
        *,
        may_spread: bool = False,
    ) -> None:
        self.factory, self.view, self.degrees = factory, factory.view, degrees
        self.clusters = list(fastest_first)
        self.may_spread = may_spread
        """Whether stages are spread over their cluster's nodes if that relieves its NICs."""
        self.replicas = degrees.data * degrees.context
        layouts = (degrees.layout(self.view.training, x, "none") for x in degrees.tensors)
        self._block = {layout.tensor: int(block_gpus(layout)) for layout in layouts}

    def places(self, arrangement: Arrangement) -> list[Place] | None:
        """Return the stages on the next free GPUs of their clusters, or `None` if these run out."""
        next_gpu, places = [0] * len(self.view.clusters), []
        for tensor, shares in arrangement:
            parts = []
            for cluster, replicas in shares:
                first = next_gpu[cluster] + -next_gpu[cluster] % self._block[tensor]
                next_gpu[cluster] = first + replicas * tensor
                if next_gpu[cluster] > self.view.clusters[cluster].gpus:
                    return None
                parts.append(Part(cluster, first, replicas))
            if not parts:
                return None
            places.append(Place(tensor, tuple(parts)))
        if self.view.search.every_cluster and not all(next_gpu[i] for i in self.clusters):
            return None
        return self._spread(places) if self.may_spread else places

    def _spread(self, places: list[Place]) -> list[Place]:
        """Return the stages, spread in each cluster where that gives a border stage more NICs."""
        network = self.view.network
        relieved = set()
        for pair in stage_pairs(places, is_interleaved=self.degrees.interleave > 1):
            for own, other in (pair, pair[::-1]):
                cluster, neighbour = own.parts[0].cluster, other.parts[-1].cluster
                if cluster == neighbour:
                    continue
                block = self._block[own.tensor]
                hop = network.hop((cluster, neighbour))
                if hop is None or spreading_error(self.view, places, cluster, block):
                    continue
                before = network.sharing_replicas(own, cluster, hop.fabric)
                after = network.sharing_replicas(own._replace(spread=block), cluster, hop.fabric)
                if after < before:
                    relieved.add(cluster)

        return [
            x._replace(spread=self._block[x.tensor]) if x.parts[0].cluster in relieved else x
            for x in places
        ]

    def initial_arrangements(self, seconds: float) -> list[Arrangement]:
        """Return distinct greedy arrangements, for an expected iteration time of `seconds`."""
        arrangements: list[Arrangement] = []
        for tensor in self.degrees.tensors:
            arrangements += self._with_common_tensor(tensor, seconds)
        if len(self.degrees.tensors) > 1 and len(self.clusters) <= parameters.MAX_PERMUTED_CLUSTERS:
            arrangements += self._with_tensor_per_cluster()
        return list(dict.fromkeys(x for x in arrangements if len(x) == self.degrees.stages))

    def _with_common_tensor(self, tensor: int, seconds: float) -> Iterator[Arrangement]:
        """Yield arrangements with one TP degree; some may have too few stages."""
        stages = self.degrees.stages
        if len(self.clusters) == 1:
            yield (self._pure(tensor, self.clusters[0]),) * stages
            return
        capacity, sync_time = {}, {}
        for cluster in self.clusters:
            capacity[cluster], sync_time[cluster] = self._layer_capacity(tensor, cluster, seconds)
        by_capacity = sorted(self.clusters, key=lambda cluster: -capacity[cluster])
        # Later stages end their backward passes first, which hides a slow synchronisation.
        by_sync = sorted(self.clusters, key=lambda cluster: sync_time[cluster])
        for route in self._routes(by_capacity):
            for may_mix in {False, self.view.may_mix}:
                yield tuple(self.available_stages(tensor, route, may_mix)[:stages])
        orders: list[Sequence[int]] = [by_sync, by_capacity]
        if len(self.clusters) <= parameters.MAX_PERMUTED_CLUSTERS:
            orders += permutations(self.clusters)
        supplies = [
            self.available_stages(tensor, by_capacity, x) for x in {False, self.view.may_mix}
        ]
        if self.view.search.every_cluster:
            supplies = list(map(_one_of_each_first, supplies))
        for order in dict.fromkeys(map(tuple, orders)):
            yield from (_sort_by_cluster(supply[:stages], order) for supply in supplies)
        if len(self.clusters) > parameters.MAX_PERMUTED_CLUSTERS:
            # The output layer may outweigh several layers, so a fast stage also comes last.
            yield from ((*supply[1:stages], *supply[:1]) for supply in supplies)
        if self.view.may_mix:  # The same mix on every stage keeps each replica in one cluster.
            yield (self._mixed(tensor, by_capacity, self._gpus() // stages),) * stages

    def _routes(self, best_first: Sequence[int]) -> Iterator[list[int]]:
        """Yield greedy paths of connected clusters, unless all clusters reach each other."""
        hop, covered = self.view.network.hop, set[int]()
        if all(map(hop, combinations(self.clusters, 2))):
            return
        for start in best_first:
            if start not in covered:
                route = [start]
                while ahead := [x for x in best_first if x not in route and hop((route[-1], x))]:
                    route.append(ahead[0])
                covered.update(route)
                yield route

    def _with_tensor_per_cluster(self) -> Iterator[Arrangement]:
        """Yield arrangements that fill the fastest clusters, each with one tensor degree."""
        choices = combinations_with_replacement(self.degrees.tensors, len(self.clusters))
        for tensors in choices:
            supply = [
                self._pure(tensor, cluster)
                for cluster, tensor in zip(self.clusters, tensors, strict=True)
                for _ in range(self.view.usable[cluster] // (tensor * self.replicas))
            ]
            yield tuple(supply[: self.degrees.stages])

    def _gpus(self) -> np.ndarray:
        return np.array(self.view.usable)

    def _pure(self, tensor: int, cluster: int) -> Allocation:
        return Allocation(tensor, ((cluster, self.replicas),))

    def _layer_capacity(self, tensor: int, cluster: int, seconds: float) -> tuple[float, float]:
        """Estimate how many layers a stage in a cluster can take, and their gradient sync time."""
        stage = self.factory.stage(self.degrees, Place(tensor, (Part(cluster, 0, self.replicas),)))
        if stage is None:
            return 0.0, np.inf
        layer = stage.parts[0, 0, :OVERHEAD].mean(axis=0)
        batches = self.view.batches(self.degrees.data, self.degrees.micro_batch)
        compute_time = batches * (layer[FORWARD] + layer[BACKWARD])
        layers = seconds / (compute_time + parameters.SYNC_WEIGHT * layer[SYNC])
        return layers, layers * layer[SYNC]

    def available_stages(
        self, tensor: int, order: Sequence[int], may_mix: bool
    ) -> list[Allocation]:
        """Return as many stages as the clusters can supply, taken in this order."""
        free, stages = self._gpus(), list[Allocation]()
        for reached, cluster in enumerate(order, start=1):
            count, free[cluster] = divmod(free[cluster], tensor * self.replicas)
            stages += [self._pure(tensor, cluster)] * count
            if may_mix and (stage := self._mixed(tensor, order[:reached], free)).parts:
                stages.append(stage)
                for member, replicas in stage.parts:
                    free[member] -= replicas * tensor
        return stages

    def _mixed(self, tensor: int, order: Sequence[int], free: np.ndarray) -> Allocation:
        """Return a stage on `free` GPUs, taken in this order; without parts if too few are free."""
        needed, parts, block = self.replicas, [], self._block[tensor]
        for cluster in order:
            if replicas := min(needed, int(free[cluster]) // block * block // tensor):
                parts.append((cluster, replicas))
                needed -= replicas
        return Allocation(tensor, () if needed else tuple(sorted(parts)))

    def random_neighbour(self, arrangement: Arrangement, rng: "np.random.Generator") -> Arrangement:
        """Return an arrangement after one random move."""
        stages = list(arrangement)
        runs = [list(run) for _, run in groupby(stages)]
        move = _MOVES[rng.integers(len(_MOVES))]
        if move == "move_run":
            runs.insert(rng.integers(len(runs)), runs.pop(rng.integers(len(runs))))
        elif move == "reverse":
            start, end = sorted(rng.integers(len(runs) + 1, size=2))
            runs[start:end] = runs[start:end][::-1]
        elif move == "move_stage":
            runs.insert(rng.integers(len(runs) + 1), [runs[rng.integers(len(runs))].pop()])
        elif move == "swap":
            one, other = rng.integers(len(stages), size=2)
            stages[one], stages[other] = stages[other], stages[one]
            return tuple(stages)
        if move in ("drop", "replace"):
            run = runs[rng.integers(len(runs))]
            del run[: 1 if rng.random() < parameters.SINGLE_DROP_PROBABILITY else len(run)]
        if move in ("add", "replace"):
            self._add(runs, max(len(stages) - sum(map(len, runs)), 1), rng)
        return tuple(stage for run in runs for stage in run)

    def _add(self, runs: list[list[Allocation]], count: int, rng: "np.random.Generator") -> None:
        """Add up to `count` identical stages on idle GPUs, next to a run of the same if any."""
        free = self._gpus()
        for tensor, parts in (stage for run in runs for stage in run):
            for cluster, replicas in parts:
                free[cluster] -= replicas * tensor
        tensor = self.degrees.tensors[rng.integers(len(self.degrees.tensors))]
        order = rng.permutation(self.clusters).tolist()
        with_capacity = [cluster for cluster in order if free[cluster] >= tensor * self.replicas]
        may_mix = self.view.may_mix
        if with_capacity and (not may_mix or rng.random() < parameters.PURE_STAGE_PROBABILITY):
            stage = self._pure(tensor, with_capacity[0])
            count = min(count, free[with_capacity[0]] // (tensor * self.replicas))
        elif may_mix:
            stage, count = self._mixed(tensor, order, free), 1
        else:
            return
        matching = [index for index, run in enumerate(runs) if stage in run]
        runs.insert(matching[0] if matching else rng.integers(len(runs) + 1), [stage] * count)


def _one_of_each_first(supply: list[Allocation]) -> list[Allocation]:
    """Move one stage of each allocation to the front, so that a short prefix has every cluster."""
    distinct = list(dict.fromkeys(supply))
    return distinct + list((Counter(supply) - Counter(distinct)).elements())


def _sort_by_cluster(stages: list[Allocation], order: Sequence[int]) -> Arrangement:
    """Return stages in an order of clusters, mixed ones between those of their clusters."""
    ranked: list[Allocation] = []
    for (tensor, parts), run in groupby(stages):
        ordered = tuple(sorted(parts, key=lambda part: order.index(part[0])))
        ranked += [Allocation(tensor, ordered)] * len(list(run))
    ranked.sort(key=lambda x: sum(order.index(cluster) for cluster, _ in x.parts) / len(x.parts))
    return tuple(ranked)
