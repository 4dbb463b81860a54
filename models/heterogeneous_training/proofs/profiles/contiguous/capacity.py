"""Upper bounds on the layers that pipeline stages can hold within memory and a cutoff time.

The search for contiguous plans uses them to discard a partial pipeline whose remaining stages
cannot hold the remaining layers. `LeastLayerCosts` tabulates the lowest possible costs of n layers,
and `LayerCapacity` derives from them each stage's *capacity*: the most layers that it can hold.

A *runner* is a cluster with a TP degree, and a *slot* is the GPUs of one stage on a runner. A stage
that spans clusters holds no more than on its weakest runner, and takes a fraction of a slot from
each.

The stages compete for the best slots, which is a transportation problem. To bound it, give each
slot any dual value >= 0, and let every stage take the runner with its best capacity less that
value. A real assignment uses each slot at most once, so

    layers <= (value of all slots) + sum over stages of max over runners of (capacity - slot value).

If that is less than the model's layers, no plan beats the cutoff.

There are m micro-batches. A stage's *work* is its forward and backward time for one of them, and
its *depth* is the number that it holds in flight under 1F1B. The *round trip* is the time of one
micro-batch through all layers and back.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.network import exposed_sync
from planner.models.heterogeneous_training.costs.places import Part, Place
from planner.models.heterogeneous_training.proofs.profiles.work_bound import (
    layer_seconds,
    runners_of,
)
from planner.models.heterogeneous_training.view import Configuration, View

_PROPAGATION_ROUNDS = 3
"""How often capacities and path lengths tighten each other; a tuning value."""


def _smallest_sums(layer_costs: FloatArray) -> FloatArray:
    """Return the sums of the 1, 2, ... smallest entries of each row, lowered against rounding."""
    return np.asarray(np.sort(layer_costs).cumsum(axis=1) * (1 - 1e-12))


class LeastLayerCosts:
    """Lower bounds on the costs of any n layers on each runner, for any number of stages.

    Attributes
    ----------
    runners
        The cluster and the TP degree of each runner, sorted by cluster.
    first_runners, cluster_of
        The first runner of each cluster, and for each runner the index of its cluster among these.
    all_slots
        The slots of each runner if it has all GPUs of its cluster.
    remaining_work
        The time of both passes through the layers from each one on, each on its fastest runner.
    work, backward, sync
        The seconds of both passes, of the backward pass, and of the gradient synchronisation that
        no pass hides. These and the following are `[runner, n - 1]`.
    activations, free_memory
        The bytes per micro-batch in flight, and the bytes that are left for them.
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
        self.all_slots = self.slots(np.array([[cluster.gpus for cluster in view.clusters]]))[:, 0]

        seconds = layer_seconds(view, family, self.runners)
        self.remaining_work = np.append(seconds.min(axis=0)[::-1].cumsum()[::-1], 0.0)
        self.work = _smallest_sums(seconds)

        # Each cost is taken under the recomputation that suits it best.
        backward, activations, parameters, tied_parameters, usable_memory = [], [], [], [], []
        for cluster, tensor in self.runners:
            options = [
                view.layer_costs(cluster, tensor, family.micro_batch, recompute)
                for recompute in family.recomputes
            ]
            backward.append(np.min([costs.backward for costs in options], axis=0))
            activations.append(np.min([costs.kept for costs in options], axis=0))
            parameters.append(np.min([costs.parameters for costs in options], axis=0))
            tied_parameters.append(options[0].tied)
            workspace = min(costs.workspace for costs in options)
            usable_memory.append(view.memory_limit(cluster, tensor) - workspace)
        self.backward = _smallest_sums(np.array(backward))
        self.activations = _smallest_sums(np.array(activations))

        # A stage with all layers holds a tied embedding only once.
        parameter_sums = _smallest_sums(np.array(parameters))
        parameter_sums[:, -1] -= tied_parameters
        state = parameter_sums * view.state_bytes(family.data, family.sharded)
        self.free_memory = np.array(usable_memory)[:, None] - state

        # At best, a ring has no latency, and passes of unlimited length to overlap with.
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

    def slots(self, gpus: FloatArray) -> FloatArray:
        """Return the slots as `[runner, case]` that GPUs as `[case, cluster]` are enough for."""
        slots = gpus.T[self._clusters] / self._slot_gpus
        return np.asarray(np.floor(slots) if self._has_integer_slots else slots)

    def _ring_per_byte(self, cluster: int, tensor: int, data: int) -> float:
        """Return a lower bound on the seconds per byte of a runner's gradient ring."""
        view = self.view
        if view.sailor_fits:  # Sailor's bandwidth curves replace the network's rings.
            return 0.0

        network = view.network
        in_one_cluster = Place(tensor, (Part(cluster, 0, data),))
        options = [ring.per_byte for ring in network.rings(in_one_cluster)]

        # A stage may also span clusters. A reduction among n >= 2 members sends (n - 1) / n of the
        # bytes, so at least half of them leave a node. The rings of its TP ranks share the NICs.
        if view.may_mix and len(view.alive) > 1:
            if hop := network.hop((cluster,)):
                options.append(min(tensor, network.width[cluster]) / hop.rate / 2)
        return min(options, default=0.0)


class LayerCapacity:
    """The capacities of the stages of one configuration, if it must beat `cutoff` seconds.

    Attributes
    ----------
    is_enough
        Whether all stages together may hold the model. If not, no plan beats the cutoff.
    """

    def __init__(self, costs: LeastLayerCosts, config: Configuration, cutoff: float) -> None:
        self._costs = costs
        self._stages = config.stages
        view = costs.view
        batches = view.batches(config.data, config.micro_batch)

        # Only the layer counts are kept whose passes alone beat the cutoff on some runner.
        max_count = max(1, int((batches * costs.work <= cutoff).sum(axis=1).max()))
        layer_counts = np.arange(1, max_count + 1)
        work = costs.work[:, :max_count]

        # `is_allowed` is `[stage, runner, layer count]`. Memory is lowest with the usual warm-up.
        stage = np.arange(config.stages)
        depth = np.minimum(config.stages - stage, batches)[:, None, None]
        fits_memory = depth * costs.activations[:, :max_count] <= costs.free_memory[:, :max_count]
        is_allowed = fits_memory & (batches * work + costs.sync[:, :max_count] <= cutoff)

        # A stage of depth w runs w forward passes and one backward pass until the first micro-batch
        # is back. It then has w - 1 backward passes left, and both passes of the other m - w
        # micro-batches. That time, `after_trip`, is shortest with the deepest warm-up.
        max_depth = np.minimum(depth + view.search.extra_warmup, batches)
        after_trip = (batches - max_depth) * work + (max_depth - 1) * costs.backward[:, :max_count]

        # Capacities give lower bounds on the round trip and on the layers before each stage. These
        # lower the capacities in turn.
        model_work = costs.remaining_work[0]
        round_trip = model_work
        layers_before = stage
        for _ in range(_PROPAGATION_ROUNDS):
            # A stage waits for the first chunk of each earlier stage, forward and backward. These
            # count as 1 / `interleave` of the work upstream.
            upstream_work = model_work - costs.remaining_work[layers_before]
            upstream_wait = upstream_work / config.interleave
            is_allowed &= upstream_wait[:, None, None] + batches * work <= cutoff

            # `after_trip` assumes the order of passes of plain 1F1B.
            if config.interleave == 1:
                is_allowed &= round_trip + after_trip <= cutoff

            # The capacities as `[stage, runner]`, and those of all stages from each one on.
            self._capacity: IntArray = np.where(is_allowed, layer_counts, 0).max(axis=2)
            self._suffix_capacity = self._suffix_capacities()
            self.is_enough = bool(self._suffix_capacity[0] >= view.layers)
            if not self.is_enough:
                return

            # The layers that a stage and the later ones cannot hold must come before it, and each
            # earlier stage has at least one.
            layers_before = np.clip(view.layers - self._suffix_capacity[:-1], stage, view.layers)
            round_trip = max(round_trip, self._min_round_trip())

    def _min_round_trip(self) -> float:
        """Return the time of all layers if they fill the fastest runners first."""
        costs = self._costs
        layer_time = costs.work[:, 0]  # That of each runner's fastest layer.
        by_speed = np.argsort(layer_time)

        # Each runner takes as many layers as its slots can hold, until the model is used up.
        runner_capacity = self._capacity.max(axis=0) * costs.all_slots
        cumulative_layers = np.minimum(runner_capacity[by_speed].cumsum(), costs.view.layers)
        runner_layers = cumulative_layers - np.append(0, cumulative_layers[:-1])
        return float(runner_layers @ layer_time[by_speed])

    def _suffix_capacities(self) -> IntArray:
        """Return the dual bound on the layers of all stages from each one on, followed by 0."""
        costs = self._costs

        # A large negative capacity keeps a stage off the runners on which it holds no layer.
        capacity = np.where(self._capacity > 0, self._capacity, -costs.view.layers)
        runner_count = capacity.shape[1]

        # Any dual values give a bound, so several vectors are tried, as `[vector, runner]`. They
        # come from the capacities of three sample stages: the first, a middle and the last one. A
        # slot is worth the layers that it holds beyond a slot of some *marginal* runner. For
        # example, capacities (8, 5, 3) give the values (0, 0, 0), (3, 0, 0) and (5, 2, 0). The
        # capacities themselves are a further vector.
        samples = capacity[[0, len(capacity) // 2, -1]]  # [sample, runner]
        marginal = samples[:, :, None]  # [sample, marginal runner, 1]
        over_marginal = np.maximum(samples[:, None] - marginal, 0)
        slot_values = np.vstack([over_marginal.reshape(-1, runner_count), np.maximum(samples, 0)])

        # The runners of a cluster share its GPUs, which have one dual value: the largest.
        runner_values = slot_values * costs.all_slots
        cluster_values = np.maximum.reduceat(runner_values, costs.first_runners, axis=1)
        slot_values = cluster_values[:, costs.cluster_of] / costs.all_slots

        # A stage's surplus is its capacity less the slot's value, on its best runner. These arrays
        # are `[stage, vector]`; the second sums over each stage and all later ones.
        stage_surplus = (capacity[:, None] - slot_values).max(axis=2)
        suffix_surplus = stage_surplus[::-1].cumsum(axis=0)[::-1]
        bound = (suffix_surplus + cluster_values.sum(axis=1)).min(axis=1)
        return np.append(np.floor(bound + 1e-9), 0).astype(np.int64)

    def max_layers(
        self, stage: int, gpus: FloatArray, seconds: FloatArray
    ) -> tuple[IntArray, IntArray]:
        """Return the capacity of a stage and that of all later stages, for many partial pipelines.

        Parameters
        ----------
        stage
            The index of the stage.
        gpus
            The GPUs that are left for the later stages, as `[pipeline, cluster]`.
        seconds
            For each pipeline, the most time per micro-batch that any of these stages may take.

        Returns
        -------
        tuple
            Two arrays with an entry per pipeline. The second is -1 where the GPUs are too few.
        """
        costs = self._costs
        later_stages = self._stages - stage - 1

        # These arrays are `[runner, pipeline]`.
        within_time = np.array([times.searchsorted(seconds, "right") for times in costs.work])
        stage_layers = np.minimum(within_time, self._capacity[stage, :, None]).max(axis=0)
        if not later_stages:
            return stage_layers, np.zeros_like(stage_layers)

        later_capacity = np.minimum(within_time, self._capacity[stage + 1 :].max(axis=0)[:, None])
        slots = np.where(later_capacity > 0, costs.slots(gpus), 0.0)

        # The dual bound: for any threshold, each stage holds at most the threshold, plus the excess
        # of its slot's capacity over it. At most, the stages collect the excess of all slots. For
        # example, three stages on one slot for 8 layers and five for 3 hold at most 3 x 3 + 5. The
        # thresholds tried are 0 and the capacities; `excess` is `[runner, threshold, pipeline]`.
        thresholds = np.vstack([later_capacity, np.zeros_like(stage_layers)])
        excess = np.maximum(later_capacity[:, None] - thresholds, 0) * slots[:, None]
        some_cluster_has_several_runners = len(costs.first_runners) < len(costs.runners)
        if some_cluster_has_several_runners:
            # The runners of a cluster share its GPUs, so only the best of them counts.
            excess = np.maximum.reduceat(excess, costs.first_runners)
            slots = np.maximum.reduceat(slots, costs.first_runners)
        bound = (later_stages * thresholds + excess.sum(axis=0)).min(axis=0)

        later_layers = np.minimum((bound + 1e-9).astype(np.int64), self._suffix_capacity[stage + 1])
        has_enough_slots = slots.sum(axis=0) + 1e-9 >= later_stages
        return stage_layers, np.where(has_enough_slots, later_layers, -1)
