"""Upper bounds on the layers that pipeline stages can hold within memory and a cutoff time.

A runner is a cluster with a TP degree, and a slot is the GPUs of one stage on it. A stage that
spans clusters holds no more than on its weakest runner, and takes a fraction of a slot from each.

Assigning stages to slots is a transportation problem, which is bounded by weak duality: for any
dual values of the slots, the stages hold at most the value of all slots plus the best surplus of
each stage. If that is less than the model, no plan beats the cutoff.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.network import Part, Place, exposed_sync
from planner.models.heterogeneous_training.proofs.profiles.work_bound import layer_seconds, runners
from planner.models.heterogeneous_training.view import Configuration, View

_PROPAGATION_ROUNDS = 3


class LeastLayerCosts:
    """The least that 1, 2, ... layers cost, as `[runner, layers - 1]`, for any number of stages."""

    def __init__(self, view: View, family: Configuration) -> None:
        self.view, self.runners = view, runners(view, family)
        self.clusters, tensors = np.array(self.runners).T
        _, self.firsts, self.owner = np.unique(self.clusters, True, True)
        """The first runner of each cluster, and the cluster of each runner among these."""
        self._size = (tensors * family.data)[:, None]
        self._has_integer_slots = not view.may_mix and len(family.tensors) == 1
        seconds = layer_seconds(view, family, self.runners)
        self.rest = np.append(seconds.min(axis=0)[::-1].cumsum()[::-1], 0.0)
        """Least time of the layers from each one on."""
        costs = [
            [
                view.layer_costs(*pair, family.micro_batch, recompute)
                for recompute in family.recomputes
            ]
            for pair in self.runners
        ]
        rows = np.array([[(x.backward, x.parameters, x.kept) for x in row] for row in costs]).min(
            axis=1
        )
        self.work, self.backward, parameters, self.kept = (
            np.sort(x).cumsum(axis=1) * (1 - 1e-12) for x in (seconds, *rows.swapaxes(0, 1))
        )
        parameters[:, -1] -= [row[0].tied for row in costs]
        free_memory = [
            view.memory_limit(*pair) - min(x.workspace for x in row)
            for pair, row in zip(self.runners, costs, strict=True)
        ]
        self.free_memory = np.array(free_memory)[:, None] - parameters * view.state_bytes(
            family.data, family.sharded
        )
        per_byte = np.array([[self._per_byte(*pair, family.data)] for pair in self.runners])
        self.sync = exposed_sync(
            view.training,
            family.sharded,
            (0, per_byte),
            parameters,
            np.arange(view.layers) + 1,
            np.inf,
            np.inf,
        )
        self.all_slots = self.slots(np.array([[cluster.gpus for cluster in view.clusters]]))[:, 0]

    def _per_byte(self, cluster: int, tensor: int, data: int) -> float:
        """Return the least s/B of a ring; in a mixed one half the bytes pass a node's NICs."""
        network = self.view.network
        candidates = [
            ring.per_byte for ring in network.rings(Place(tensor, (Part(cluster, 0, data),)))
        ]
        if self.view.may_mix and len(self.view.alive) > 1 and (hop := network.hop((cluster,))):
            candidates.append(min(tensor, network.width[cluster]) / hop.rate / 2)
        return 0.0 if self.view.sailor_fits else min(candidates, default=0.0)

    def slots(self, gpus: FloatArray) -> FloatArray:
        """Return the stages that GPUs `[entry, cluster]` are enough for, as `[runner, entry]`."""
        slots = gpus.T[self.clusters] / self._size
        return np.asarray(np.floor(slots) if self._has_integer_slots else slots)


class LayerCapacity:
    """The most layers of each stage on each runner (`most`), and whether they may be enough."""

    def __init__(self, least: LeastLayerCosts, config: Configuration, cutoff: float) -> None:
        self._least, self._stages, layers = least, config.stages, least.view.layers
        batches = least.view.batches(config.data, config.micro_batch)
        chunks = config.interleave
        width = max(1, int((batches * least.work <= cutoff).sum(axis=1).max()))
        work, backward, kept, free_memory, sync = (
            x[:, :width]
            for x in (least.work, least.backward, least.kept, least.free_memory, least.sync)
        )
        stage = np.arange(config.stages)
        depth = np.minimum(config.stages - stage, batches)[:, None, None]
        allowed = (depth * kept <= free_memory) & (batches * work + sync <= cutoff)
        # Memory is least with the usual warm-up, time with the deepest.
        deepest = np.minimum(depth + least.view.search.extra_warmup, batches)
        beside_trip = (batches - deepest) * work + (deepest - 1) * backward
        trip, start = least.rest[0], stage
        # Capacities bound the round trip of a micro-batch, which in turn lowers the capacities.
        for _ in range(_PROPAGATION_ROUNDS):
            lead = (least.rest[0] - least.rest[start]) / chunks
            allowed &= lead[:, None, None] + batches * work <= cutoff
            if chunks == 1:
                allowed &= trip + beside_trip <= cutoff
            self.most: IntArray = (allowed * np.arange(1, width + 1)).max(axis=2)
            self._suffix_layers = self._suffix_capacities()
            self.is_enough = bool(self._suffix_layers[0] >= layers)
            if not self.is_enough:
                return
            start = np.clip(layers - self._suffix_layers[:-1], stage, layers)
            order = np.argsort(work[:, 0])
            filled = np.minimum((self.most.max(axis=0) * least.all_slots)[order].cumsum(), layers)
            trip = max(trip, float((filled - np.append(0, filled[:-1])) @ work[order, 0]))

    def _suffix_capacities(self) -> IntArray:
        """Return the most layers of all stages from each one on, and 0 for none."""
        most = np.where(self.most > 0, self.most, -self._least.view.layers)
        samples = most[[0, len(most) // 2, -1]]
        duals = np.maximum(samples[:, None] - samples[:, :, None], 0).reshape(-1, most.shape[1])
        least, duals = self._least, np.vstack([duals, np.maximum(samples, 0)])
        # The runners of a cluster share its GPUs, which have one dual value.
        cluster_values = np.maximum.reduceat(duals * least.all_slots, least.firsts, axis=1)
        duals = cluster_values[:, least.owner] / least.all_slots
        surplus = (most[::-1, None] - duals).max(axis=2).cumsum(axis=0)[::-1]
        held = (surplus + cluster_values.sum(axis=1)).min(axis=1)
        return np.append(np.floor(held + 1e-9), 0).astype(np.int64)

    def max_layers(
        self, stage: int, gpus: FloatArray, seconds: FloatArray
    ) -> tuple[IntArray, IntArray]:
        """Return the most layers of a stage, and of all after it, where none takes over `seconds`.

        `gpus` are left to the later stages, as `[entry, cluster]`.
        """
        least, later_stages = self._least, self._stages - stage - 1
        within_time = np.array([row.searchsorted(seconds, "right") for row in least.work])
        stage_layers = np.minimum(within_time, self.most[stage, :, None]).max(axis=0)
        if not later_stages:
            return stage_layers, 0 * stage_layers
        most = np.minimum(within_time, self.most[stage + 1 :].max(axis=0)[:, None])
        slots = least.slots(gpus) * (most > 0)
        thresholds = np.vstack([most, 0 * stage_layers])
        beyond = np.maximum(most[:, None] - thresholds, 0) * slots[:, None]
        if len(least.firsts) < len(most):
            beyond, slots = (np.maximum.reduceat(x, least.firsts) for x in (beyond, slots))
        held = ((later_stages * thresholds + beyond.sum(axis=0)).min(axis=0) + 1e-9).astype(
            np.int64
        )
        return stage_layers, np.where(
            slots.sum(axis=0) + 1e-9 >= later_stages,
            np.minimum(held, self._suffix_layers[stage + 1]),
            -1,
        )
