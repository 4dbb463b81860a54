"""Enumeration of contiguous stage placements: the GPUs that each pipeline stage may take next.

A stage with several parts is *mixed*, which is allowed only if `view.may_mix`.

In a contiguous placement, the pipeline visits the clusters in any order, each at most once. A stage
does one of the following:

- It takes the next free GPUs. If it fits into one node but would straddle two, it may instead
  start on the next node.
- It takes the rest of the current cluster, and continues in unused clusters as a mixed stage.
- It starts in an unused cluster.

*Striped* placements count as contiguous too. All their stages have the same mix of clusters, so
each data-parallel pipeline stays in one cluster. All clusters but one hold as many pipelines as
fit.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations, groupby, permutations
from typing import NamedTuple

from planner.models.descriptions.vendors import mixes_vendors
from planner.models.heterogeneous_training.costs.network import Network
from planner.models.heterogeneous_training.costs.places import Part, Place, clusters_of
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.input.machines import Calibration
from planner.models.heterogeneous_training.view import View

SCOPE = "clusters filled in turn"
"""The `bound_scope` of a bound that is valid for contiguous placements only."""
QUOTA_SCOPE = "clusters filled in turn up to their quotas"
"""The same for the placements that are contiguous only if each cluster ends at its quota."""


class PlacementState(NamedTuple):
    """The GPUs of a stage, with all that determines where the next stage may lie."""

    place: Place
    entered_mask: int
    """A bit mask of the clusters that this stage and the earlier ones use."""
    stripes: int = 0
    """The number of stages if the placement is striped; otherwise 0."""


class Placements:
    """Generates the contiguous placements of a pipeline, one stage at a time.

    Parameters
    ----------
    view
        The instance.
    tensors
        The TP degrees among which each stage chooses.
    data
        The number of replicas of every stage.
    order
        If given, only these clusters may be used, and only in this order.
    gpus
        The GPUs of each cluster that may be filled; by default all.
    """

    def __init__(
        self,
        view: View,
        tensors: tuple[int, ...],
        data: int,
        order: Sequence[int] | None = None,
        gpus: Sequence[int] | None = None,
    ) -> None:
        self.view = view
        self.tensors = tensors
        self.data = data
        self.order = order
        self.gpus = gpus or view.supplies[0]

    def first(self, stages: int) -> Iterator[PlacementState]:
        """Yield the placements of the first stage in a pipeline with this number of stages."""
        for tensor in self.tensors:
            yield from self._enter_clusters(tensor, parts=(), entered_mask=0, missing=self.data)
            if self.view.may_mix and stages > 1:
                yield from self._first_stripes(tensor, stages)

    def after(self, state: PlacementState) -> Iterator[PlacementState]:
        """Yield the placements of the stage that follows `state`."""
        if state.stripes:
            yield from self._next_stripe(state)
            return

        cluster, first_gpu, replicas = state.place.parts[-1]
        previous_end = first_gpu + replicas * state.place.tensor
        # An NVLink domain counts as one node.
        node_gpus = self.view.network.gpus_per_domain[cluster]

        for tensor in self.tensors:
            # A TP group starts at a multiple of its size.
            next_gpu = -(-previous_end // tensor) * tensor  # Rounded up.
            stage_gpus = self.data * tensor

            # The whole stage stays in the current cluster.
            starts = [next_gpu]
            offset_in_node = next_gpu % node_gpus
            straddles_needlessly = stage_gpus <= node_gpus < offset_in_node + stage_gpus
            if straddles_needlessly:
                starts.append(next_gpu - offset_in_node + node_gpus)
            for start in starts:
                if start + stage_gpus <= self.gpus[cluster]:
                    place = Place(tensor, (Part(cluster, start, self.data),))
                    yield PlacementState(place, state.entered_mask)

            # The stage takes the rest of the current cluster, and continues in others.
            replicas_here = (self.gpus[cluster] - next_gpu) // tensor
            if self.view.may_mix and 0 < replicas_here < self.data:
                parts = (Part(cluster, next_gpu, replicas_here),)
                missing = self.data - replicas_here
                yield from self._enter_clusters(tensor, parts, state.entered_mask, missing)

            # The stage starts in an unused cluster.
            yield from self._enter_clusters(tensor, (), state.entered_mask, self.data)

    def unused(self, entered_mask: int) -> list[int]:
        """Return the allowed clusters that are not in `entered_mask`."""
        clusters = self.order or self.view.nonempty_clusters
        return [cluster for cluster in clusters if not entered_mask >> cluster & 1]

    def _enter_clusters(
        self, tensor: int, parts: tuple[Part, ...], entered_mask: int, missing: int
    ) -> Iterator[PlacementState]:
        """Yield the stages that complete `parts` with `missing` replicas from unused clusters."""
        min_gpus = tensor if self.view.may_mix else tensor * missing
        usable = [
            cluster for cluster in self.unused(entered_mask) if self.gpus[cluster] >= min_gpus
        ]
        if sum(self.gpus[cluster] // tensor for cluster in usable) < missing:
            return

        if self.order:  # Only the next cluster of the order may be entered.
            usable = usable[:1]

        for cluster in usable:
            replicas = min(missing, self.gpus[cluster] // tensor)
            new_parts = (*parts, Part(cluster, 0, replicas))
            new_mask = entered_mask | (1 << cluster)
            if replicas == missing:
                yield PlacementState(Place(tensor, new_parts), new_mask)
            else:
                yield from self._enter_clusters(tensor, new_parts, new_mask, missing - replicas)

    def _first_stripes(self, tensor: int, stages: int) -> Iterator[PlacementState]:
        """Yield the first stages of the striped placements."""
        # The number of whole pipelines that fit into each cluster.
        capacity = {cluster: self.gpus[cluster] // (tensor * stages) for cluster in self.unused(0)}
        usable = [cluster for cluster in capacity if capacity[cluster] > 0]

        for size in range(2, len(usable) + 1):
            subsets = [tuple(usable[:size])] if self.order else combinations(usable, size)
            for clusters in subsets:
                surplus = sum(capacity[cluster] for cluster in clusters) - self.data
                if surplus < 0:
                    continue

                # One cluster stays short by the surplus. Without one, all choices are the same.
                short_choices = clusters if surplus > 0 else clusters[:1]
                for short_cluster in short_choices:
                    if surplus >= capacity[short_cluster]:  # It would hold no pipeline.
                        continue

                    replicas = {cluster: capacity[cluster] for cluster in sorted(clusters)}
                    replicas[short_cluster] -= surplus
                    parts = tuple(Part(cluster, 0, count) for cluster, count in replicas.items())
                    entered_mask = sum(1 << cluster for cluster in clusters)
                    yield PlacementState(Place(tensor, parts), entered_mask, stages)

    def _next_stripe(self, state: PlacementState) -> Iterator[PlacementState]:
        """Yield the stage with the same replicas on the next GPUs of each cluster, if it fits."""
        tensor = state.place.tensor

        parts = []
        for cluster, first_gpu, replicas in state.place.parts:
            gpus = replicas * tensor
            start = first_gpu + gpus
            if start + gpus > self.gpus[cluster]:
                return
            parts.append(Part(cluster, start, replicas))

        yield PlacementState(Place(tensor, tuple(parts)), state.entered_mask, state.stripes)


def is_contiguous_placement(view: View, places: Sequence[Place]) -> bool:
    """Return whether `Placements` can generate the stages of a plan."""
    return any(_fills_in_turn(view, places, gpus) for gpus in view.supplies)


def needs_quotas(view: View, places: Sequence[Place]) -> bool:
    """Return whether a placement is contiguous only if each cluster ends at its quota."""
    all_gpus, *quotas = view.supplies
    fills_quotas = any(_fills_in_turn(view, places, gpus) for gpus in quotas)
    return fills_quotas and not _fills_in_turn(view, places, all_gpus)


def _fills_in_turn(view: View, places: Sequence[Place], gpus: Sequence[int]) -> bool:
    tensors = tuple({place.tensor for place in places})
    data = sum(part.replicas for part in places[0].parts)
    rules = Placements(view, tensors, data, order=clusters_of(places), gpus=gpus)

    # Several states can have the same place, since it may or may not belong to a striped placement.
    states = [state for state in rules.first(len(places)) if state.place == places[0]]
    for place in places[1:]:
        successors: list[PlacementState] = []
        for state in states:
            successors.extend(rules.after(state))
        states = [state for state in successors if state.place == place]
    return bool(states)


def has_consecutive_ranks(view: View, places: Sequence[Place]) -> bool:
    """Return whether the ranks of each node follow each other, as launchers number them."""
    visited_nodes: list[tuple[int, int]] = []
    for place in places:
        for part in place.parts:
            for node, _ in groupby(view.network.nodes(place, part)):
                visited_nodes.append((part.cluster, node))

    # `groupby` merges consecutive visits, so a node occurs twice only if the ranks return to it.
    return len(list(groupby(visited_nodes))) == len(set(visited_nodes))


def used_nodes(view: View, places: Sequence[Place]) -> dict[int, set[int]]:
    """Return the nodes on which the stages have GPUs, for each cluster in use."""
    nodes: dict[int, set[int]] = {}
    for place in places:
        for part in place.parts:
            nodes.setdefault(part.cluster, set()).update(view.network.nodes(place, part))
    return nodes


def spreading_error(view: View, places: Sequence[Place], cluster: int, block: int) -> str | None:
    """Return why the stages of a cluster cannot be spread, or `None` if they can.

    A spread stage assigns blocks of `block` GPUs to the cluster's nodes round-robin, so that it
    can send through more NICs.
    """
    in_cluster = [place for place in places if any(part.cluster == cluster for part in place.parts)]
    if any(len(place.parts) > 1 for place in in_cluster):
        return "one of them has further `hosts`"
    if len({place.tensor for place in in_cluster}) > 1:
        return "they differ in their TP degree"
    if view.clusters[cluster].gpus_per_node % block:
        return f"groups of {block} GPUs do not fit evenly into a node"
    return None


def has_nic_bound_links(given: Fields) -> bool:
    """Return whether a search may gain by spreading the stages of some cluster over its nodes.

    That needs a cluster whose nodes reach another cluster more slowly than each other, and a trunk
    (the link between the two clusters) that the NICs of one node do not saturate.
    """
    # Spread ranks leave a node and return to it, which `consecutive_ranks` forbids. Nor are stages
    # spread without `training` settings, or if Hugging Face's Trainer runs the job.
    if given.training is None or given.training.uses_trainer or given.search.consecutive_ranks:
        return False

    with_nodes = [index for index, cluster in enumerate(given.clusters) if cluster.nodes]
    if len(with_nodes) < 2:
        return False
    if mixes_vendors([given.clusters[index].gpu.name for index in with_nodes]):
        # Only the framework FlagScale joins vendors, and its launch files cannot spread stages.
        return False

    # Calibration constants do not affect the NICs, so the defaults will do.
    network = Network(given, [Calibration()] * len(given.clusters))
    for source, target in permutations(with_nodes, 2):
        # A hop is the path between two nodes, or `None` if no fabric joins them.
        inside = network.fastest_hop((source,))
        across = network.fastest_hop((source, target))
        if inside is None or across is None or given.clusters[source].nodes == 1:
            continue

        source_node_rate, _ = across.node_rates
        if source_node_rate < min(inside.rate, across.trunk):
            return True
    return False
