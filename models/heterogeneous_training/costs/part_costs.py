"""Time and memory of a model's parts (layers, embedding, output) on the GPUs of a pipeline stage.

The formulas are in `models/costs`. This module supplies their inputs: the device and links of a
cluster, and the latency and bandwidth of the ring collectives over a stage's data-parallel groups.
"""

import functools
import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.costs.compute import Device
from planner.models.costs.layout import Layout, Values
from planner.models.costs.parts import Links, ModelCosts, PartCosts, Ring
from planner.models.costs.pricing import layer_kinds, model_costs
from planner.models.heterogeneous_training.costs import network
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.costs.degrees import block_gpus
from planner.models.heterogeneous_training.costs.network import ALONE, INSIDE, Part, Place, Sharing

EMBEDDING, OUTPUT = -2, -1
"""Their indices in an array of parts, after the kinds of layers."""


class Rings(NamedTuple):
    """Ring-collective costs of the data-parallel groups of a stage; see `Links`."""

    shard: Ring
    expert_shard: Ring
    copies: Ring
    expert_copies: Ring


NO_RINGS = Rings(Ring(), Ring(), Ring(), Ring())
Sends = Callable[[Sequence[Place], int], list[network.Send | None]]
"""The boundary after each stage, given their places and the interleaving; see `View.sends`."""


class PartCostModel:
    """The cost formulas bound to an instance; layouts may hold arrays unless a `Place` is given."""

    def __init__(self, view: BaseView, sends: Sends) -> None:
        assert view.model is not None
        self.view = view
        self._sends = sends
        self.sequence = view.model.sequence
        self.kinds = np.array(layer_kinds(view.transformer))
        """The kind of each layer; layers of one kind have the same costs."""
        self._devices = [
            Device.of(cluster.gpu, fit)
            for cluster, fit in zip(view.clusters, view.constants, strict=True)
        ]
        self.scalar_costs = functools.lru_cache(maxsize=256)(self.costs)
        """`costs` of a layout without arrays; most stages of a plan have the same."""

    def links(self, cluster_index: int, rings: Rings) -> Links:
        """Return how the GPUs of a stage in a cluster reach each other."""
        cluster = self.view.clusters[cluster_index]
        hop, nics = self.view.network.hop((cluster_index,)), self.view.network.nics[cluster_index]
        nodes = cluster.gpus_per_domain // cluster.gpus_per_node
        return Links(
            inside=cluster.gpu.link_bandwidth,
            is_mesh=cluster.gpu.link == "mesh",
            domain=cluster.gpus_per_domain,
            is_one_domain=cluster.gpus <= cluster.gpus_per_domain,
            # Without NICs no group leaves a domain (`can_run`), and the rate is not used.
            outside=hop.cards[0] * nodes if hop else cluster.gpu.link_bandwidth,
            latency=hop.latency if hop else 0.0,
            fsdp_latency_factor=nics[hop.fabric].fsdp_latency_factor if hop else 1.0,
            package=cluster.gpu.package,
            uplinks=functools.partial(self.view.network.group_uplinks, cluster_index),
            gpus=cluster.gpus if self.view.training.uneven_domains else 0,
            **rings._asdict(),
        )

    def costs(self, cluster_index: int, layout: Layout, rings: Rings) -> ModelCosts:
        """Return the costs on a GPU of a cluster."""
        cluster = self.view.clusters[cluster_index]
        links = self.links(cluster_index, rings)
        device = self._devices[cluster_index]
        costs = model_costs(self.view.transformer, self.sequence, layout, device, links)
        if cluster.speed == 1:
            return costs
        return costs._replace(
            layers=tuple(_at_speed(part, cluster.speed) for part in costs.layers),
            embedding=_at_speed(costs.embedding, cluster.speed),
            output=_at_speed(costs.output, cluster.speed),
        )

    def can_run(self, cluster_index: int, layout: Layout) -> Values:
        """Return whether the tensor, context and expert groups suit the nodes of a cluster."""
        cluster = self.view.clusters[cluster_index]
        domain = cluster.gpus_per_domain
        if self.view.network.hop((cluster_index,)) is not None:
            return (domain % layout.tensor == 0) | (layout.tensor % domain == 0)
        if cluster.gpus <= domain:
            return domain % layout.tensor == 0
        return domain % block_gpus(layout) == 0

    def gradient_ring(self, place: Place, sharing: Sharing = ALONE) -> network.Ring | None:
        """Return the fastest ring over the replicas of a stage, or `None` without a fabric."""
        rings = self.view.network.rings(place, sharing)
        return min(rings, key=lambda ring: (ring.per_byte, ring.latency), default=None)

    def rings(self, layout: Layout, place: Place, sharing: Sharing = ALONE) -> Rings | None:
        """Return the rings of a stage that consists of complete blocks; `None` without a fabric."""

        def strided_ring(stride: int, group: Place = place) -> Ring | None:
            """Return the ring of every `stride`-th GPU."""
            members = (
                x._replace(replicas=x.replicas * place.tensor // stride) for x in group.parts
            )
            ring = self.gradient_ring(Place(stride, tuple(members), group.spread), sharing)
            return ring and Ring(ring.latency, ring.per_byte, ring.fabric != INSIDE)

        strides = layout.tensor, layout.expert_gpus
        if layout.shard_group is None:
            rings = [*(strided_ring(stride) for stride in strides), Ring(), Ring()]
        else:
            groups = [Place(place.tensor, (self._slowest_group(layout, x),)) for x in place.parts]
            rings = [_slowest([strided_ring(stride, x) for x in groups]) for stride in strides]
            rings += [strided_ring(layout.tensor * layout.shard_group)] * 2
        reachable = [ring for ring in rings if ring is not None]
        return Rings(*reachable) if len(reachable) == len(rings) else None

    @functools.cached_property
    def exchanged_bytes(self) -> float:
        """The gradient of the embedding, if the first and the last stage both train a copy."""
        model, training = self.view.transformer, self.view.training
        has_copy = model.tied or model.prediction_layers
        if not has_copy or training.adapter or not training.embedding_exchange:
            return 0.0
        return model.vocabulary * model.hidden * training.gradient_bytes

    def embedding_exchange(self, places: Sequence[Place]) -> float:
        """Return the seconds to all-reduce a tied embedding between the first and last stage."""
        if len(places) == 1 or not self.exchanged_bytes:
            return 0.0
        view, ends = self.view, (places[0], places[-1])
        is_in_one_cluster = all(a.cluster == b.cluster for a, b in network.facing(*ends))
        if is_in_one_cluster and not view.training.shared_nics:
            return 0.0
        # Every replica exchanges its whole gradient, half in each of two steps, without overlap.
        send = view.network.send(*ends, sum(part.replicas for part in places[0].parts))
        [send] = view.network.with_uplinks([send], [ends])
        if ends[0].spread:
            # Both ends may share nodes, whose NICs then carry both directions.
            [send] = self._sends(ends, 1)
        return self.exchanged_bytes * send.busy + 2 * send.latency if send else 0.0

    def _slowest_group(self, layout: Layout, part: Part) -> Part:
        """Return a shard group of a part: one that lies in two NVLink domains, if there is one."""
        gpus, domain = layout.tensor * layout.shards, self.view.network.width[part.cluster]
        starts = range(part.first, part.first + part.replicas * layout.tensor, gpus)
        first = next((x for x in starts[:domain] if x % domain + gpus > domain), part.first)
        return Part(part.cluster, first, layout.shards)


def _slowest(rings: list[Ring | None]) -> Ring | None:
    reachable = [ring for ring in rings if ring is not None]
    if len(reachable) < len(rings):
        return None
    return Ring._make(map(max, zip(*reachable, strict=True)))


def _at_speed(part: PartCosts, speed: float) -> PartCosts:
    return part._replace(
        forward=part.forward / speed,
        backward=part.backward / speed,
        communication=part.communication / speed,
        update=part.update / speed,
    )


def total(parts: list[PartCosts]) -> PartCosts:
    """Return the field-wise sum of scalar part costs."""
    fields = range(len(PartCosts._fields))
    return PartCosts._make(math.fsum(part[field] for part in parts) for field in fields)
