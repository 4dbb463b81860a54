"""Upper bounds on the layers that pipeline stages can hold within memory and a cutoff time.

The search for plans that fill the clusters in order discards a partial pipeline whose remaining
stages cannot hold the remaining layers. From the lowest costs of any n layers (`LeastLayerCosts`),
`LayerCapacity` derives each stage's *capacity*: the most layers that it can hold.

A stage that spans clusters holds no more than on its weakest runner, and takes a fraction of a slot
from each. The stages compete for the best slots, which is a transportation problem. The layers of
several stages together are therefore bounded by dual solutions of that problem.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.profiles.contiguous.least_costs import (
    LeastLayerCosts,
)
from planner.models.heterogeneous_training.view import Configuration

_PROPAGATION_ROUNDS = 3
"""How often capacities and path lengths tighten each other."""
_TOLERANCE = 1e-9
"""Rounding error allowed for in a count of layers or slots."""


def _time_beyond_round_trip(
    work: FloatArray, backward: FloatArray, in_flight: IntArray, batches: int
) -> FloatArray:
    """Return the time that a stage adds to the round trip of one micro-batch, under plain 1F1B.

    Let there be m micro-batches, of which the stage holds w in flight.

    1. By the time the first micro-batch leaves it on the way back, the stage has run w forward
       passes and one backward pass.
    2. It then runs w - 1 backward passes, and both passes (`work`) of the other m - w.
    3. The last micro-batch then goes back through the earlier stages.

    Steps 1 and 3 take at least a round trip, and the result is the time of step 2. For m = 8 and
    w = 3, it is 5 x `work` + 2 x `backward`.
    """
    return np.asarray((batches - in_flight) * work + (in_flight - 1) * backward)


def _trial_slot_values(capacity: IntArray) -> IntArray:
    """Return guesses of the value of a slot as `[guess, runner]`, from `capacity[stage, runner]`.

    Each guess values a slot by the layers that it holds beyond a baseline. The baselines are the
    capacity of each runner, and 0. Capacities of (8, 5, 3) thus give the guesses (0, 0, 0),
    (3, 0, 0), (5, 2, 0) and (8, 5, 3). This is done for the first, a middle and the last stage.
    """
    runner_count = capacity.shape[1]
    samples = capacity[[0, len(capacity) // 2, -1]]  # [sampled stage, runner]
    baselines = samples[:, :, None]  # [sampled stage, baseline, 1]

    beyond_runner = np.maximum(samples[:, None] - baselines, 0).reshape(-1, runner_count)
    beyond_zero = np.maximum(samples, 0)
    return np.vstack([beyond_runner, beyond_zero])


class LayerCapacity:
    """The capacities of the stages of one configuration, if it must beat `cutoff` seconds.

    The tables of `costs` are `[runner, n - 1]`, for n layers and one micro-batch: the seconds of
    both passes (`work`) and of the `backward` pass, and the bytes of `activations`. Likewise,
    `free_memory` is the bytes left for activations, and `sync` the exposed seconds of gradient
    synchronisation per iteration.

    Attributes
    ----------
    is_enough
        Whether all stages together may hold the model. If not, no plan beats the cutoff.
    """

    def __init__(self, costs: LeastLayerCosts, config: Configuration, cutoff: float) -> None:
        self._costs = costs
        self._stages = config.stages
        view = costs.view
        batches = view.batches(config.data, config.micro_batch)  # Micro-batches per iteration.

        # Only the layer counts are kept whose passes alone beat the cutoff on some runner.
        max_count = max(1, int((batches * costs.work <= cutoff).sum(axis=1).max()))
        layer_counts = np.arange(1, max_count + 1)
        work = costs.work[:, :max_count]

        # `is_allowed` is `[stage, runner, layer count]`. Under 1F1B, a stage holds a micro-batch in
        # flight for itself and for each later stage, and at least these must fit its memory.
        stage = np.arange(config.stages)
        min_in_flight = np.minimum(config.stages - stage, batches)[:, None, None]
        activations = min_in_flight * costs.activations[:, :max_count]
        fits_memory = activations <= costs.free_memory[:, :max_count]
        fits_time = batches * work + costs.sync[:, :max_count] <= cutoff
        is_allowed = fits_memory & fits_time

        # The round trip is the time of one micro-batch through all layers and back. A stage adds
        # least to it with the most micro-batches in flight, which is `extra_warmup` more than 1F1B.
        max_in_flight = np.minimum(min_in_flight + view.search.extra_warmup, batches)
        backward = costs.backward[:, :max_count]
        beyond_round_trip = _time_beyond_round_trip(work, backward, max_in_flight, batches)

        # Capacities give lower bounds on the round trip and on the layers before each stage. These
        # lower the capacities in turn. `remaining_work[i]` is the least time of both passes through
        # the layers from i on.
        model_work = costs.remaining_work[0]
        round_trip = model_work
        layers_before = stage  # Each earlier stage has at least one.
        for _ in range(_PROPAGATION_ROUNDS):
            # Each stage waits for the work of the earlier stages, forward and backward.
            upstream_work = model_work - costs.remaining_work[layers_before]
            is_allowed &= upstream_work[:, None, None] + batches * work <= cutoff
            is_allowed &= round_trip + beyond_round_trip <= cutoff

            # The capacities as `[stage, runner]`, and those of all stages from each one on.
            self._capacity: IntArray = np.where(is_allowed, layer_counts, 0).max(axis=2)
            self._suffix_capacity = self._suffix_capacities()
            self.is_enough = bool(self._suffix_capacity[0] >= view.layers)
            if not self.is_enough:
                return

            # The layers that a stage and the later ones cannot hold must come before it.
            layers_before = np.clip(view.layers - self._suffix_capacity[:-1], stage, view.layers)
            round_trip = max(round_trip, self._min_round_trip())

    def _min_round_trip(self) -> float:
        """Return the time of all layers if they fill the fastest runners first."""
        costs = self._costs
        layer_time = costs.work[:, 0]  # That of each runner's fastest layer.
        by_speed = np.argsort(layer_time)

        # Each runner takes as many layers as its slots can hold, until the model is used up.
        # `all_slots` is the number of slots of each runner, if it gets its whole cluster.
        runner_capacity = self._capacity.max(axis=0) * costs.all_slots
        cumulative_layers = np.minimum(runner_capacity[by_speed].cumsum(), costs.view.layers)
        runner_layers = cumulative_layers - np.append(0, cumulative_layers[:-1])
        return float(runner_layers @ layer_time[by_speed])

    def _suffix_capacities(self) -> IntArray:
        """Return a bound on the layers of all stages from each one on, followed by 0.

        1. Give each slot any value >= 0, which is its dual variable.
        2. A stage holds at most the value of its slot plus its *surplus*, which is the largest
           (capacity - slot value) on any runner.
        3. No slot is used twice, so the layers are at most the value of all slots plus the
           surpluses of the stages.

        For example, three stages have one slot for 8 layers and five slots for 3. The values 5 and
        0 give each stage a surplus of 3, so together they hold at most 5 + 3 x 3 layers.
        """
        costs = self._costs

        # A large negative capacity keeps a stage off the runners on which it holds no layer.
        capacity = np.where(self._capacity > 0, self._capacity, -costs.view.layers)

        # Step 1, for several guesses at once. The runners of a cluster share its GPUs, so the
        # cluster takes the highest value that any of them gives it, and divides it over its slots.
        # Runners are sorted by cluster, and `first_runners` is the index of each cluster's first.
        runner_values = _trial_slot_values(capacity) * costs.all_slots  # [guess, runner]
        cluster_values = np.maximum.reduceat(runner_values, costs.first_runners, axis=1)
        slot_values = cluster_values[:, costs.cluster_of] / costs.all_slots

        # Step 2.
        surplus = (capacity[:, None] - slot_values).max(axis=2)  # [stage, guess]

        # Step 3, for each stage together with all later ones. The lowest bound of any guess counts.
        suffix_surplus = surplus[::-1].cumsum(axis=0)[::-1]
        bound = (suffix_surplus + cluster_values.sum(axis=1)).min(axis=1)
        return np.append(np.floor(bound + _TOLERANCE), 0).astype(np.int64)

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

        # The most layers whose passes take at most `seconds`, as `[runner, pipeline]`.
        within_time = np.array([times.searchsorted(seconds, "right") for times in costs.work])
        stage_layers = np.minimum(within_time, self._capacity[stage, :, None]).max(axis=0)
        if not later_stages:
            return stage_layers, np.zeros_like(stage_layers)

        # Each later stage is given the highest capacity that any of them has on a runner.
        later_capacity = np.minimum(within_time, self._capacity[stage + 1 :].max(axis=0)[:, None])

        # The slots that the remaining GPUs make on each usable runner, as `[runner, pipeline]`.
        slots = np.where(later_capacity > 0, costs.slots(gpus), 0.0)
        bound = self._layers_of_equal_stages(later_stages, later_capacity, slots)
        later_layers = np.minimum(bound, self._suffix_capacity[stage + 1])

        has_enough_slots = self._best_per_cluster(slots).sum(axis=0) + _TOLERANCE >= later_stages
        return stage_layers, np.where(has_enough_slots, later_layers, -1)

    def _layers_of_equal_stages(
        self, stages: int, capacity: IntArray, slots: FloatArray
    ) -> IntArray:
        """Return a bound on the layers of some `stages` that have the same capacities.

        `capacity` and `slots` are `[runner, pipeline]`. For any threshold, a stage holds at most
        the threshold plus the excess of its slot's capacity over it. No slot is used twice, so

            layers <= stages x threshold + excess of all slots.

        The thresholds that are tried are the capacity of each runner, and 0.
        """
        thresholds = np.vstack([capacity, np.zeros_like(capacity[0])])  # [threshold, pipeline]
        beyond_threshold = capacity[:, None] - thresholds
        slot_excess = np.maximum(beyond_threshold, 0)  # [runner, threshold, pipeline]
        total_excess = self._best_per_cluster(slot_excess * slots[:, None]).sum(axis=0)

        bound = (stages * thresholds + total_excess).min(axis=0)
        return np.asarray(bound + _TOLERANCE).astype(np.int64)

    def _best_per_cluster(self, by_runner: FloatArray) -> FloatArray:
        """Reduce `[runner, ...]` to its maximum in each cluster, whose runners share the GPUs."""
        costs = self._costs
        if len(costs.first_runners) == len(costs.runners):  # Each cluster has only one.
            return by_runner
        return np.asarray(np.maximum.reduceat(by_runner, costs.first_runners))
