"""Enumeration of contiguous stage placements: the GPUs that each pipeline stage may take next.

The pipeline visits the clusters in any order, each at most once. A stage takes the next free GPUs
(or the next node, if it fits into one and would straddle two), or starts in an unused cluster. A
mixed stage takes the rest of one cluster and continues in the next.

In a striped placement, all stages have the same mix of clusters instead. Each data-parallel
pipeline then stays in one cluster, and all clusters but one hold as many pipelines as fit.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations, groupby, permutations
from typing import NamedTuple

from planner.models.descriptions.vendors import mixes_vendors
from planner.models.heterogeneous_training.costs.network import Network, Part, Place, clusters_of
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.input.machines import Calibration
from planner.models.heterogeneous_training.view import View

SCOPE = "clusters filled in turn"


class PlacementState(NamedTuple):
    """The GPUs of a stage, and a bit mask of the clusters entered so far."""

    place: Place
    entered: int
    stripes: int = 0
    """The number of stages of a striped placement; otherwise 0."""


class Placements:
    """The rules for one data degree; an `order` allows only these clusters, and in this order."""

    def __init__(
        self, view: View, tensors: tuple[int, ...], data: int, order: Sequence[int] | None = None
    ) -> None:
        self.view, self.tensors, self.data, self.order = view, tensors, data, order
        self.gpus = [cluster.gpus for cluster in view.clusters]

    def first(self, stages: int) -> Iterator[PlacementState]:
        """Yield the placements of the first stage in a pipeline with this number of stages."""
        for tensor in self.tensors:
            yield from self._enter_clusters(tensor, (), 0, self.data)
            if self.view.may_mix and stages > 1:
                yield from self._stripes(tensor, stages)

    def after(self, state: PlacementState) -> Iterator[PlacementState]:
        """Yield the placements of the stage that follows `state`."""
        last_tensor, parts, _ = state.place
        if state.stripes:
            moved = tuple(
                Part(cluster, first + count * last_tensor, count) for cluster, first, count in parts
            )
            if all(
                first + count * last_tensor <= self.gpus[cluster] for cluster, first, count in moved
            ):
                yield PlacementState(Place(last_tensor, moved), state.entered, state.stripes)
            return
        cluster, first, count = parts[-1]
        width = self.view.network.width[cluster]
        for tensor in self.tensors:
            free = -(-(first + count * last_tensor) // tensor) * tensor
            size = self.data * tensor
            straddles = size <= width < free % width + size
            next_node = free - free % width + width
            for start in (free, next_node) if straddles else (free,):
                if start + size <= self.gpus[cluster]:
                    yield PlacementState(
                        Place(tensor, (Part(cluster, start, self.data),)), state.entered
                    )
            left = (self.gpus[cluster] - free) // tensor
            if self.view.may_mix and 0 < left < self.data:
                yield from self._enter_clusters(
                    tensor, (Part(cluster, free, left),), state.entered, self.data - left
                )
            yield from self._enter_clusters(tensor, (), state.entered, self.data)

    def unused(self, entered: int) -> list[int]:
        """Return the clusters that have not been entered."""
        return [cluster for cluster in self.order or self.view.alive if not entered >> cluster & 1]

    def _enter_clusters(
        self, tensor: int, parts: tuple[Part, ...], entered: int, need: int
    ) -> Iterator[PlacementState]:
        """Yield the stages that add `need` replicas from unused clusters to `parts`."""
        least = tensor if self.view.may_mix else tensor * need
        usable = [cluster for cluster in self.unused(entered) if self.gpus[cluster] >= least]
        if sum(self.gpus[cluster] // tensor for cluster in usable) < need:
            return
        for cluster in usable[:1] if self.order else usable:
            count = min(need, self.gpus[cluster] // tensor)
            more = (*parts, Part(cluster, 0, count))
            if count == need:
                yield PlacementState(Place(tensor, more), entered | 1 << cluster)
            else:
                yield from self._enter_clusters(tensor, more, entered | 1 << cluster, need - count)

    def _stripes(self, tensor: int, stages: int) -> Iterator[PlacementState]:
        """Yield the first stages of the striped placements."""
        capacity = {cluster: self.gpus[cluster] // (tensor * stages) for cluster in self.unused(0)}
        usable = [cluster for cluster in capacity if capacity[cluster]]
        for size in range(2, len(usable) + 1):
            for members in [tuple(usable[:size])] if self.order else combinations(usable, size):
                spare = sum(capacity[cluster] for cluster in members) - self.data
                for short in members if spare else members[:1]:
                    if 0 <= spare < capacity[short]:
                        parts = tuple(
                            Part(cluster, 0, capacity[cluster] - (spare if cluster == short else 0))
                            for cluster in sorted(members)
                        )
                        yield PlacementState(
                            Place(tensor, parts), sum(1 << cluster for cluster in members), stages
                        )


def is_contiguous_placement(view: View, places: Sequence[Place]) -> bool:
    """Return whether the stages of a plan have a contiguous placement."""
    order = clusters_of(places)
    data = sum(part.replicas for part in places[0].parts)
    rules = Placements(view, tuple({place.tensor for place in places}), data, order)
    states = [state for state in rules.first(len(places)) if state.place == places[0]]
    for place in places[1:]:
        states = [new for state in states for new in rules.after(state) if new.place == place]
    return bool(states)


def has_consecutive_ranks(view: View, places: Sequence[Place]) -> bool:
    """Return whether the ranks of each node follow each other, as launchers number them."""
    nodes: list[tuple[int, int]] = []
    for place in places:
        for part in place.parts:
            nodes += ((part.cluster, node) for node, _ in groupby(view.network.nodes(place, part)))
    return len(list(groupby(nodes))) == len(set(nodes))


def used_nodes(view: View, places: Sequence[Place]) -> dict[int, set[int]]:
    """Return the nodes on which the stages have GPUs, for each cluster in use."""
    nodes: dict[int, set[int]] = {}
    for place in places:
        for part in place.parts:
            nodes.setdefault(part.cluster, set()).update(view.network.nodes(place, part))
    return nodes


def spreading_error(view: View, places: Sequence[Place], cluster: int, block: int) -> str | None:
    """Return why the stages of a cluster cannot be spread in blocks of so many GPUs, or `None`."""
    own = [place for place in places if any(part.cluster == cluster for part in place.parts)]
    if any(len(place.parts) > 1 for place in own):
        return "one of them has further `hosts`"
    if len({place.tensor for place in own}) > 1:
        return "they differ in their TP degree"
    if view.clusters[cluster].gpus_per_node % block:
        return f"groups of {block} GPUs do not fit evenly into a node"
    return None


def has_nic_bound_links(given: Fields) -> bool:
    """Return whether a search may gain by spreading the stages of some cluster over its nodes.

    That needs a cluster whose nodes reach another more slowly than each other, and a trunk that the
    NICs of one node do not fill.
    """
    if given.training is None or given.training.uses_trainer or given.search.consecutive_ranks:
        return False
    alive = [index for index, cluster in enumerate(given.clusters) if cluster.nodes]
    if len(alive) < 2:
        return False
    if mixes_vendors([given.clusters[index].gpu.name for index in alive]):
        return False  # Only FlagScale joins vendors, and its export cannot spread stages.

    network = Network(given, [Calibration()] * len(given.clusters))  # They do not affect NICs.
    for own, other in permutations(alive, 2):
        inside = network.hop((own,))
        across = network.hop((own, other))
        if inside is None or across is None or given.clusters[own].nodes == 1:
            continue
        node_rate = across.cards[0]
        if node_rate < min(inside.rate, across.trunk):
            return True
    return False
