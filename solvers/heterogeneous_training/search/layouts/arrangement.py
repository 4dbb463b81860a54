"""Greedy construction and random neighbourhood moves for placing pipeline stages on clusters.

An *arrangement* says, in pipeline order, how many data-parallel replicas of each stage lie in each
cluster. With 4 replicas, for example, the first stage may have all 4 in cluster A, and the second
1 in A and 3 in B. A stage like the first is *pure*, and one like the second is *mixed*.

For a given configuration (parallelism degrees), the `Arranger` does three things:

- `initial_arrangements` takes stages from the clusters that can process the most layers, and tries
  several orders of these clusters.
- `random_neighbour` changes an arrangement by one move, for hill climbing.
- `places` turns an arrangement into GPU numbers.

`tensor` is always a TP degree, which is the number of GPUs of one replica.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, combinations, combinations_with_replacement, groupby, permutations
from typing import NamedTuple

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.places import Part, Place, stage_pairs
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.placements import spreading_error
from planner.models.heterogeneous_training.search_space.stage_costs import (
    BACKWARD,
    FORWARD,
    OVERHEAD,
    SYNC,
)
from planner.models.heterogeneous_training.view import View
from planner.solvers.heterogeneous_training.search.layouts import parameters

_MOVES = 2 * ("move_run",) + ("reverse", "move_stage", "drop", "add", "replace") + 3 * ("swap",)
"""Drawn uniformly, so repetitions are weights; these are tuning values."""


class Allocation(NamedTuple):
    """The GPUs that one stage takes from each cluster, without their numbers."""

    tensor: int
    parts: tuple[tuple[int, int], ...]
    """Pairs of a cluster and the number of replicas in it."""


Arrangement = tuple[Allocation, ...]


def arrangement_of(places: Sequence[Place]) -> Arrangement:
    """Return the arrangement of placed stages."""
    return tuple(
        Allocation(place.tensor, tuple((part.cluster, part.replicas) for part in place.parts))
        for place in places
    )


def allows_stage_count(view: View, degrees: Degrees, stages: int) -> bool:
    """Return whether a configuration can change to this number of stages, all else being equal."""
    # The other degrees were checked either for a pipeline or for a single stage, not for both.
    switches_pipelining = (stages > 1) != (degrees.stages > 1)
    if stages not in view.pipelines or switches_pipelining:
        return False
    return not view.indivisible(degrees.data, degrees.micro_batch, degrees.interleave, stages)


class Arranger:
    """Generates arrangements for one configuration; moves may change its number of stages.

    `fastest_first` lists the indices of the clusters that have nodes.
    """

    def __init__(
        self,
        factory: PipelineFactory,
        degrees: Degrees,
        fastest_first: Sequence[int],
        *,
        may_spread: bool = False,
    ) -> None:
        self.factory = factory
        self.view = factory.view
        self.degrees = degrees
        self.clusters = list(fastest_first)
        self.may_spread = may_spread
        """Whether a stage may be *spread*: its blocks go to its cluster's nodes round-robin, so
        that it can send through more NICs. Otherwise it takes consecutive GPUs."""
        self.replicas = degrees.data * degrees.context

        layouts = (degrees.layout(self.view.training, tensor, "none") for tensor in degrees.tensors)
        self._block = {layout.tensor: int(block_gpus(layout)) for layout in layouts}
        """By TP degree, the size of a *block*: the fewest consecutive GPUs that split no TP, CP,
        EP or shard group. A stage starts at a multiple of its block."""

    def places(self, arrangement: Arrangement) -> list[Place] | None:
        """Return the stages on the next free GPUs of their clusters.

        The result is `None` if the GPUs run out, or if a cluster that must be used stays idle.
        """
        next_gpu = [0] * len(self.view.clusters)
        places = []
        for tensor, shares in arrangement:
            parts = []
            for cluster, replicas in shares:
                padding = -next_gpu[cluster] % self._block[tensor]  # Up to the next block.
                first = next_gpu[cluster] + padding
                next_gpu[cluster] = first + replicas * tensor
                if next_gpu[cluster] > self.view.clusters[cluster].gpus:
                    return None
                parts.append(Part(cluster, first, replicas))

            if not parts:
                return None
            places.append(Place(tensor, tuple(parts)))

        # A cluster is idle if its next free GPU is still GPU 0.
        if self.view.search.every_cluster and not all(next_gpu[i] for i in self.clusters):
            return None
        return self._spread(places) if self.may_spread else places

    def _spread(self, places: list[Place]) -> list[Place]:
        """Spread all stages of each cluster in which at least one stage gains by that."""
        to_spread = set()
        for pair in stage_pairs(places, is_interleaved=self.degrees.interleave > 1):
            for place, neighbour in (pair, pair[::-1]):
                if self._gains_by_spreading(places, place, neighbour):
                    to_spread.add(place.parts[0].cluster)

        spread_places = []
        for place in places:
            if place.parts[0].cluster in to_spread:
                place = place._replace(spread=self._block[place.tensor])
            spread_places.append(place)
        return spread_places

    def _gains_by_spreading(self, places: list[Place], place: Place, neighbour: Place) -> bool:
        """Return whether spreading gives a stage more NICs towards its neighbour's cluster."""
        network = self.view.network
        cluster = place.parts[0].cluster
        other_cluster = neighbour.parts[-1].cluster
        if cluster == other_cluster:
            return False

        hop = network.hop((cluster, other_cluster))
        if hop is None:
            return False  # The two clusters have no link.

        block = self._block[place.tensor]
        if spreading_error(self.view, places, cluster, block):
            return False  # The cluster cannot be spread, for example because it has a mixed stage.

        # The replicas that share the NICs of one node, without and with spreading.
        before = network.sharing_replicas(place, cluster, hop.fabric)
        after = network.sharing_replicas(place._replace(spread=block), cluster, hop.fabric)
        return after < before

    def initial_arrangements(self, seconds: float) -> list[Arrangement]:
        """Return distinct greedy arrangements, for an expected iteration time of `seconds`."""
        arrangements: list[Arrangement] = []
        for tensor in self.degrees.tensors:
            arrangements += self._with_common_tensor(tensor, seconds)
        # A configuration has several TP degrees if its stages may differ in theirs. The
        # combinations of these are enumerated only for a few clusters.
        if len(self.degrees.tensors) > 1 and self._has_few_clusters:
            arrangements += self._with_tensor_per_cluster()

        complete = (stages for stages in arrangements if len(stages) == self.degrees.stages)
        return list(dict.fromkeys(complete))

    @property
    def _has_few_clusters(self) -> bool:
        return len(self.clusters) <= parameters.MAX_PERMUTED_CLUSTERS

    def _with_common_tensor(self, tensor: int, seconds: float) -> Iterator[Arrangement]:
        """Yield arrangements with one TP degree; some may have too few stages."""
        stage_count = self.degrees.stages
        if len(self.clusters) == 1:
            yield (self._pure_stage(tensor, self.clusters[0]),) * stage_count
            return

        capacity, sync_time = {}, {}
        for cluster in self.clusters:
            capacity[cluster], sync_time[cluster] = self._layer_capacity(tensor, cluster, seconds)
        by_capacity = sorted(self.clusters, key=lambda cluster: -capacity[cluster])

        # Clusters that synchronise slowly suit the last stages. These end their backward passes
        # first, and can synchronise while the others still compute.
        by_sync = sorted(self.clusters, key=lambda cluster: sync_time[cluster])

        # If some clusters cannot reach each other, fill the clusters along connected routes.
        for route in self._routes(by_capacity):
            for stages in self._fillings(tensor, route):
                yield tuple(stages[:stage_count])

        choices = self._greedy_choices(tensor, by_capacity)
        yield from self._in_several_orders(choices, [by_sync, by_capacity])

        # Give every stage the same mix of clusters. Each replica's whole pipeline then lies in one
        # cluster, so that no activations are sent between clusters.
        if self.view.may_mix:
            gpus_per_stage = self._usable_gpus() // stage_count
            yield (self._mixed_stage(tensor, by_capacity, gpus_per_stage),) * stage_count

    def _fillings(self, tensor: int, order: Sequence[int]) -> list[list[Allocation]]:
        """Return the *fillings* of the clusters: lists of all the stages that they can hold.

        The first has only pure stages. If mixing is allowed, a second has mixed stages too.
        """
        fillings = [self.available_stages(tensor, order, may_mix=False)]
        if self.view.may_mix:
            fillings.append(self.available_stages(tensor, order, may_mix=True))
        return fillings

    def _greedy_choices(self, tensor: int, best_first: Sequence[int]) -> list[list[Allocation]]:
        """Return the stages of one pipeline from each filling, with the best stage first."""
        fillings = self._fillings(tensor, best_first)
        if self.view.search.every_cluster:
            fillings = [_one_of_each_first(stages) for stages in fillings]
        return [stages[: self.degrees.stages] for stages in fillings]

    def _in_several_orders(
        self, choices: list[list[Allocation]], promising_orders: list[Sequence[int]]
    ) -> Iterator[Arrangement]:
        """Yield each choice of stages in the promising orders of clusters, or in all orders."""
        orders = list(promising_orders)
        if self._has_few_clusters:
            orders += permutations(self.clusters)
        for order in dict.fromkeys(map(tuple, orders)):
            for stages in choices:
                yield _sort_by_cluster(stages, order)

        # The last stage has the output layer, which may cost as much as several layers. So if not
        # all orders were tried, also move the best stage to the end.
        if not self._has_few_clusters:
            for stages in choices:
                yield (*stages[1:], *stages[:1])

    def _routes(self, best_first: Sequence[int]) -> Iterator[list[int]]:
        """Yield greedy paths of connected clusters, unless all clusters reach each other."""
        hop = self.view.network.hop  # `None` for clusters without a link.
        if all(map(hop, combinations(self.clusters, 2))):
            return

        covered: set[int] = set()
        for start in best_first:
            if start in covered:
                continue

            route = [start]
            while True:
                unvisited = [cluster for cluster in best_first if cluster not in route]
                reachable = [cluster for cluster in unvisited if hop((route[-1], cluster))]
                if not reachable:
                    break
                route.append(reachable[0])

            covered.update(route)
            yield route

    def _with_tensor_per_cluster(self) -> Iterator[Arrangement]:
        """Yield arrangements that fill the fastest clusters, each with one tensor degree."""
        # Only sorted assignments are tried. With the TP degrees (2, 4) and two clusters, the faster
        # and the slower cluster get (2, 2), (2, 4) and (4, 4).
        for tensors in combinations_with_replacement(self.degrees.tensors, len(self.clusters)):
            supply: list[Allocation] = []
            for cluster, tensor in zip(self.clusters, tensors, strict=True):
                count = self.view.usable[cluster] // (tensor * self.replicas)
                supply += [self._pure_stage(tensor, cluster)] * count
            yield tuple(supply[: self.degrees.stages])

    def _usable_gpus(self) -> np.ndarray:
        """Return a new array with the number of GPUs that a plan can have in each cluster."""
        return np.array(self.view.usable)

    def _pure_stage(self, tensor: int, cluster: int) -> Allocation:
        return Allocation(tensor, ((cluster, self.replicas),))

    def _mixed_stage(self, tensor: int, order: Sequence[int], free_gpus: np.ndarray) -> Allocation:
        """Return a stage on the free GPUs of the clusters in `order`; without parts if too few."""
        block = self._block[tensor]
        missing = self.replicas
        parts = []
        for cluster in order:
            gpus_in_blocks = int(free_gpus[cluster]) // block * block
            replicas = min(missing, gpus_in_blocks // tensor)
            if replicas:
                parts.append((cluster, replicas))
                missing -= replicas
        return Allocation(tensor, () if missing else tuple(sorted(parts)))

    def _layer_capacity(self, tensor: int, cluster: int, seconds: float) -> tuple[float, float]:
        """Estimate the layers that a pure stage can process in `seconds`, and their sync time."""
        stage = self.factory.stage(self.degrees, Place(tensor, (Part(cluster, 0, self.replicas),)))
        if stage is None:
            return 0.0, np.inf

        # Take the costs [part of the model, metric] of the first recomputation in the only cluster.
        # The rows before `OVERHEAD` are the kinds of layer, such as dense and MoE.
        part_costs = stage.parts[0, 0]
        layer = part_costs[:OVERHEAD].mean(axis=0)

        # A layer computes once per micro-batch, and synchronises its gradients once per iteration.
        # The tuning value `SYNC_WEIGHT` exceeds 1, which penalises clusters with slow networks.
        batches = self.view.batches(self.degrees.data, self.degrees.micro_batch)
        compute_time = batches * (layer[FORWARD] + layer[BACKWARD])
        layers = seconds / (compute_time + parameters.SYNC_WEIGHT * layer[SYNC])
        return layers, layers * layer[SYNC]

    def available_stages(
        self, tensor: int, order: Sequence[int], may_mix: bool
    ) -> list[Allocation]:
        """Return as many stages as the clusters can supply, taken in this order."""
        free_gpus = self._usable_gpus()
        stages: list[Allocation] = []
        for visited, cluster in enumerate(order, start=1):
            count, free_gpus[cluster] = divmod(free_gpus[cluster], tensor * self.replicas)
            stages += [self._pure_stage(tensor, cluster)] * count
            if not may_mix:
                continue

            # The remaining GPUs of the clusters so far may add up to one more stage.
            mixed = self._mixed_stage(tensor, order[:visited], free_gpus)
            if mixed.parts:
                stages.append(mixed)
                for member, replicas in mixed.parts:
                    free_gpus[member] -= replicas * tensor
        return stages

    def random_neighbour(self, arrangement: Arrangement, rng: "np.random.Generator") -> Arrangement:
        """Return an arrangement after one random move; it may be empty, or need too many GPUs."""
        move = _MOVES[rng.integers(len(_MOVES))]
        if move == "swap":
            stages = list(arrangement)
            one, other = rng.integers(len(stages), size=2)
            stages[one], stages[other] = stages[other], stages[one]
            return tuple(stages)

        # The other moves work on runs: maximal sequences of stages with the same allocation.
        runs = [list(run) for _, run in groupby(arrangement)]
        if move == "move_run":
            target = rng.integers(len(runs))
            source = rng.integers(len(runs))
            runs.insert(target, runs.pop(source))
        elif move == "reverse":
            start, end = sorted(rng.integers(len(runs) + 1, size=2))
            runs[start:end] = runs[start:end][::-1]
        elif move == "move_stage":
            target = rng.integers(len(runs) + 1)
            source = rng.integers(len(runs))
            runs.insert(target, [runs[source].pop()])
        elif move == "drop":
            _drop_stages(runs, rng)
        elif move == "add":
            self._add_stages(runs, 1, rng)
        elif move == "replace":
            dropped = _drop_stages(runs, rng)
            self._add_stages(runs, dropped, rng)
        return tuple(chain.from_iterable(runs))

    def _add_stages(
        self, runs: list[list[Allocation]], count: int, rng: "np.random.Generator"
    ) -> None:
        """Insert up to `count` identical stages on idle GPUs into `runs`."""
        free_gpus = self._usable_gpus()
        for stage in chain.from_iterable(runs):
            for cluster, replicas in stage.parts:
                free_gpus[cluster] -= replicas * stage.tensor

        tensor = self.degrees.tensors[rng.integers(len(self.degrees.tensors))]
        stage_gpus = tensor * self.replicas
        order = rng.permutation(self.clusters).tolist()
        with_capacity = [cluster for cluster in order if free_gpus[cluster] >= stage_gpus]

        may_mix = self.view.may_mix
        if with_capacity and (not may_mix or rng.random() < parameters.PURE_STAGE_PROBABILITY):
            new_stage = self._pure_stage(tensor, with_capacity[0])
            count = min(count, free_gpus[with_capacity[0]] // stage_gpus)
        elif may_mix:
            new_stage = self._mixed_stage(tensor, order, free_gpus)
            count = 1
        else:
            return

        # Next to identical stages if there are any, and otherwise at a random position.
        matching = [index for index, run in enumerate(runs) if new_stage in run]
        position = matching[0] if matching else int(rng.integers(len(runs) + 1))
        runs.insert(position, [new_stage] * count)


def _drop_stages(runs: list[list[Allocation]], rng: "np.random.Generator") -> int:
    """Remove one stage, or all stages, of a random run, and return how many."""
    run = runs[rng.integers(len(runs))]
    count = 1 if rng.random() < parameters.SINGLE_DROP_PROBABILITY else len(run)
    del run[:count]
    return count


def _one_of_each_first(stages: list[Allocation]) -> list[Allocation]:
    """Reorder stages so that a short prefix has every cluster: AAABB becomes ABAAB."""
    distinct = list(dict.fromkeys(stages))
    repetitions = Counter(stages) - Counter(distinct)
    return distinct + list(repetitions.elements())


def _sort_by_cluster(stages: list[Allocation], order: Sequence[int]) -> Arrangement:
    """Sort stages by an order of the clusters; a mixed stage lies between its clusters."""

    def mean_position(stage: Allocation) -> float:
        return sum(order.index(cluster) for cluster, _ in stage.parts) / len(stage.parts)

    # The parts within each stage follow the same order.
    reordered: list[Allocation] = []
    for (tensor, parts), run in groupby(stages):
        sorted_parts = tuple(sorted(parts, key=lambda part: order.index(part[0])))
        reordered += [Allocation(tensor, sorted_parts)] * len(list(run))
    return tuple(sorted(reordered, key=mean_position))
