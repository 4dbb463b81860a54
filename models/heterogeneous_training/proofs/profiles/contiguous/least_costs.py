"""Lower bounds on the time and memory of a stage with n layers, whichever layers these are.

Each bound adds up the n smallest values of one cost. The bounds are tabulated for each runner.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.gradient_sync import exposed_sync
from planner.models.heterogeneous_training.costs.places import Part, Place
from planner.models.heterogeneous_training.proofs.profiles.families import layer_seconds, runners_of
from planner.models.heterogeneous_training.view import Configuration, View


def _smallest_sums(layer_costs: FloatArray) -> FloatArray:
    """Return the sums of the 1, 2, ... smallest entries of each row, lowered against rounding."""
    return np.asarray(np.sort(layer_costs).cumsum(axis=1) * (1 - 1e-12))


class LeastLayerCosts:
    """Lower bounds on the costs of any n layers on each runner, for any number of stages.

    Attributes
    ----------
    runners
        The cluster and the TP degree of each runner, sorted by cluster.
    first_runners
        The index of each cluster's first runner.
    cluster_of
        For each runner, the position of its cluster in `first_runners`.
    all_slots
        The slots of each runner if it has all GPUs of its cluster.
    remaining_work
        The time of both passes through the layers from each one on, each on its fastest runner.
    work, backward
        `[runner, n - 1]`: the seconds of both passes of a micro-batch, and of its backward pass.
    sync
        `[runner, n - 1]`: the seconds of the gradient synchronisation that no pass hides.
    activations, free_memory
        `[runner, n - 1]`: the bytes per micro-batch in flight, and the bytes left for them.
    """

    def __init__(self, view: View, family: Configuration) -> None:
        self.view = view
        self.runners = runners_of(view, family)
        self._clusters, tensors = np.array(self.runners).T
        _, self.first_runners, self.cluster_of = np.unique(
            self._clusters, return_index=True, return_inverse=True
        )

        # A leftover fraction of a slot can be used only by a stage that spans clusters or has a
        # smaller TP degree. If there are no such stages, the slots are rounded down.
        self._slot_gpus = (tensors * family.data)[:, None]
        self._has_integer_slots = not view.may_mix and len(family.tensors) == 1
        all_gpus = np.array([[cluster.gpus for cluster in view.clusters]])  # A single case.
        self.all_slots = self.slots(all_gpus)[:, 0]

        seconds = layer_seconds(view, family, self.runners)  # [runner, layer]
        self.remaining_work = np.append(seconds.min(axis=0)[::-1].cumsum()[::-1], 0.0)
        self.work = _smallest_sums(seconds)

        # Each cost is taken under the recomputation that suits it best. `backward`, `kept` (bytes
        # of activations) and `parameters` are by layer.
        backward, activations, parameters, usable_memory = [], [], [], []
        for cluster, tensor in self.runners:
            options = [
                view.layer_costs(cluster, tensor, family.micro_batch, recompute)
                for recompute in family.recomputes
            ]
            backward.append(np.min([costs.backward for costs in options], axis=0))
            activations.append(np.min([costs.kept for costs in options], axis=0))
            parameters.append(np.min([costs.parameters for costs in options], axis=0))
            workspace = min(costs.workspace for costs in options)
            usable_memory.append(view.memory_limit(cluster, tensor) - workspace)
        self.backward = _smallest_sums(np.array(backward))
        self.activations = _smallest_sums(np.array(activations))

        parameter_sums = _smallest_sums(np.array(parameters))
        state = parameter_sums * view.state_bytes(family.data, family.sharded)
        self.free_memory = np.array(usable_memory)[:, None] - state

        # At best, a ring has no latency, and can overlap with a forward pass (`forward`) and a
        # backward pass (`window`) of unlimited length.
        per_byte = np.array(
            [[self._ring_per_byte(*runner, family.data)] for runner in self.runners]
        )
        self.sync = exposed_sync(
            view.training,
            family.sharded,
            ring=(0, per_byte),
            parameters=parameter_sums,
            layers=np.arange(view.layers) + 1,
            forward=np.inf,
            window=np.inf,
        )

    def slots(self, gpus: FloatArray | IntArray) -> FloatArray:
        """Return the slots `[runner, case]` for several cases of GPU counts `[case, cluster]`."""
        slots = gpus.T[self._clusters] / self._slot_gpus
        return np.asarray(np.floor(slots) if self._has_integer_slots else slots)

    def _ring_per_byte(self, cluster: int, tensor: int, data: int) -> float:
        """Return a lower bound on the seconds per byte of a runner's gradient ring."""
        view = self.view
        if view.sailor_fits:  # The Sailor simulator's bandwidth curves replace the network's rings.
            return 0.0

        network = view.network
        in_one_cluster = Place(tensor, (Part(cluster, first=0, replicas=data),))
        options = [ring.per_byte for ring in network.rings(in_one_cluster)]

        # A stage may also span clusters, so that its ring crosses nodes. A reduction among n >= 2
        # members sends (n - 1) / n of the bytes, which is at least half.
        if view.may_mix and len(view.nonempty_clusters) > 1:
            if hop := network.fastest_hop((cluster,)):
                rings_sharing_nics = min(tensor, network.gpus_per_domain[cluster])
                options.append(rings_sharing_nics / hop.rate / 2)
        return min(options, default=0.0)
