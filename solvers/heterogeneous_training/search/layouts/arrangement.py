"""Greedy construction and random neighbourhood moves for placing pipeline stages on clusters.

An *arrangement* says, in pipeline order, how many data-parallel replicas of each stage lie in each
cluster. With 4 replicas, for example, the first stage may have all 4 in cluster A, and the second
1 in A and 3 in B. A stage like the first is *pure*, and one like the second is *mixed*.

For a given configuration (parallelism degrees), the `Arranger` does three things:

- `initial_arrangements` takes stages from the clusters that can process the most layers, and tries
  several orders of these clusters.
- `random_neighbour` changes an arrangement by one move, for hill climbing.
- `places` turns an arrangement into GPU numbers. A stage takes consecutive GPUs, or is *spread*
  over the nodes of its cluster, so that it can send through more NICs.

`tensor` is always a TP degree, which is the number of GPUs of one replica. A *block* is the fewest
consecutive GPUs that split no parallel group, and a stage starts at a multiple of its block.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, combinations, combinations_with_replacement, groupby, permutations
from typing import NamedTuple

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.places import Part, Place, stage_pairs
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.pipeline import (
    BACKWARD,
    FORWARD,
    OVERHEAD,
    SYNC,
)
from planner.models.heterogeneous_training.search_space.placements import spreading_error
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
        """Whether stages are spread over their cluster's nodes if that relieves its NICs."""
        self.replicas = degrees.data * degrees.context

        layouts = (degrees.layout(self.view.training, tensor, "none") for tensor in degrees.tensors)
        self._block = {layout.tensor: int(block_gpus(layout)) for layout in layouts}
        """By TP degree, the fewest GPUs that split no TP, CP, EP or shard group."""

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
        """Spread the stages of each cluster in which that gives more NICs to a border stage.

        A border stage is one whose neighbour in the pipeline lies in another cluster.
        """
        network = self.view.network
        to_spread = set()
        for pair in stage_pairs(places, is_interleaved=self.degrees.interleave > 1):
            for place, neighbour in (pair, pair[::-1]):
                # Only pure stages are spread, and their first part is their only one.
                cluster = place.parts[0].cluster
                other_cluster = neighbour.parts[-1].cluster
                if cluster == other_cluster:
                    continue

                block = self._block[place.tensor]
                hop = network.hop((cluster, other_cluster))  # `None` without a link.
                # A cluster's stages can be spread only if they are all pure and have one TP degree,
                # and if blocks fit evenly into its nodes. `spreading_error` tests that.
                if hop is None or spreading_error(self.view, places, cluster, block):
                    continue

                # The replicas that share the NICs of one node, without and with spreading.
                before = network.sharing_replicas(place, cluster, hop.fabric)
                after = network.sharing_replicas(place._replace(spread=block), cluster, hop.fabric)
                if after < before:
                    to_spread.add(cluster)

        spread_places = []
        for place in places:
            if place.parts[0].cluster in to_spread:
                place = place._replace(spread=self._block[place.tensor])
            spread_places.append(place)
        return spread_places

    def initial_arrangements(self, seconds: float) -> list[Arrangement]:
        """Return distinct greedy arrangements, for an expected iteration time of `seconds`."""
        arrangements: list[Arrangement] = []
        for tensor in self.degrees.tensors:
            arrangements += self._with_common_tensor(tensor, seconds)
        # A configuration has several TP degrees if its stages may differ in theirs. The
        # combinations of these are enumerated only for a few clusters.
        if len(self.degrees.tensors) > 1 and len(self.clusters) <= parameters.MAX_PERMUTED_CLUSTERS:
            arrangements += self._with_tensor_per_cluster()

        complete = (stages for stages in arrangements if len(stages) == self.degrees.stages)
        return list(dict.fromkeys(complete))

    def _with_common_tensor(self, tensor: int, seconds: float) -> Iterator[Arrangement]:
        """Yield arrangements with one TP degree; some may have too few stages."""
        stages = self.degrees.stages
        if len(self.clusters) == 1:
            yield (self._pure_stage(tensor, self.clusters[0]),) * stages
            return

        capacity, sync_time = {}, {}
        for cluster in self.clusters:
            capacity[cluster], sync_time[cluster] = self._layer_capacity(tensor, cluster, seconds)
        by_capacity = sorted(self.clusters, key=lambda cluster: -capacity[cluster])
        mixing_options = (False, True) if self.view.may_mix else (False,)

        # If some clusters cannot reach each other, fill the clusters along connected routes.
        for route in self._routes(by_capacity):
            for may_mix in mixing_options:
                yield tuple(self.available_stages(tensor, route, may_mix)[:stages])

        # A *supply* lists all stages that the clusters can hold, beginning with the cluster whose
        # stages can process the most layers. So its first `stages` entries are the greedy choice.
        # There is one supply of pure stages and, if mixing is allowed, one with mixed stages too.
        supplies = [self.available_stages(tensor, by_capacity, mixes) for mixes in mixing_options]
        if self.view.search.every_cluster:
            supplies = [_one_of_each_first(supply) for supply in supplies]

        # Put the first `stages` entries of each supply into several orders. `by_sync` puts the
        # clusters that synchronise slowly last: the last stages end their backward passes first,
        # and can synchronise while the others still compute.
        by_sync = sorted(self.clusters, key=lambda cluster: sync_time[cluster])
        orders: list[Sequence[int]] = [by_sync, by_capacity]
        tries_all_orders = len(self.clusters) <= parameters.MAX_PERMUTED_CLUSTERS
        if tries_all_orders:
            orders += permutations(self.clusters)
        for order in dict.fromkeys(map(tuple, orders)):
            for supply in supplies:
                yield _sort_by_cluster(supply[:stages], order)

        if not tries_all_orders:
            # The last stage has the output layer, which may cost as much as several layers. So
            # also try the supply with its best stage moved to the end.
            for supply in supplies:
                yield (*supply[1:stages], *supply[:1])

        # Finally, give every stage the same mix of clusters. Each replica's whole pipeline then
        # lies in one cluster, so that no activations are sent between clusters.
        if self.view.may_mix:
            gpus_per_stage = self._usable_gpus() // stages
            yield (self._mixed_stage(tensor, by_capacity, gpus_per_stage),) * stages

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

        # `stage.parts` is [recomputation, cluster, part of the model, metric]. Take the first
        # recomputation and the stage's only cluster. The parts before `OVERHEAD` are the kinds of
        # layer, such as dense and MoE, and their mean stands for one layer.
        layer = stage.parts[0, 0, :OVERHEAD].mean(axis=0)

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

        # To replace stages is to drop some, and then to add as many.
        if move in ("drop", "replace"):
            run = runs[rng.integers(len(runs))]
            if rng.random() < parameters.SINGLE_DROP_PROBABILITY:
                del run[0]
            else:
                run.clear()
        if move in ("add", "replace"):
            dropped = len(arrangement) - sum(map(len, runs))
            self._add_stages(runs, max(dropped, 1), rng)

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


def _one_of_each_first(supply: list[Allocation]) -> list[Allocation]:
    """Move one stage of each allocation to the front, so that a short prefix has every cluster."""
    distinct = list(dict.fromkeys(supply))
    repetitions = Counter(supply) - Counter(distinct)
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
