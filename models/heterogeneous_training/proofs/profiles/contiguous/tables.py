"""The time and memory of many candidate pipeline stages at once, for one configuration.

`StageCostTables.candidates` looks up the costs of the layers, chooses a recomputation that fits
into memory, and adds the gradient synchronisation.

The configuration fixes the number of `stages`, the data-parallel degree `data`, and whether the
optimizer state is `sharded` over the replicas.

If the instance has `sailor_fits`, the bandwidth curves of the Sailor simulator, then that
simulator's rules apply instead to four things: the synchronisation, the optimizer step, the passes
in flight, and the time of both passes together.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.gradient_sync import exposed_sync
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.layer_sums import (
    LayerSums,
    LayerTimes,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.least_costs import (
    LeastLayerCosts,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.placement_graph import (
    PlacementGraph,
)
from planner.models.heterogeneous_training.view import Configuration


class Candidates(NamedTuple):
    """A table of candidates for one stage of a pipeline; times are in seconds."""

    state: IntArray
    start: IntArray
    end: IntArray
    """The stage holds the layers from `start` to before `end`."""
    extra_warmup: IntArray
    """The forward passes that it adds to the usual warm-up."""
    recompute: IntArray
    """An index into the configuration's `recomputes`."""
    forward: FloatArray
    work: FloatArray
    """The forward pass, and both passes, of one micro-batch through all its layers."""
    sync: FloatArray
    update: FloatArray
    """The gradient synchronisation and the optimizer step after the last pass."""


class StageCostTables:
    """The time and memory of any range of layers on any kind of stage, for one configuration.

    Attributes
    ----------
    placements
        The states to which candidates refer.
    least_costs
        Lower bounds on the costs of layers, wherever they run.
    batches
        The number of micro-batches per iteration.
    max_extra_warmup
        The most forward passes that a stage may add to its warm-up.
    """

    def __init__(
        self, placements: PlacementGraph, config: Configuration, least_costs: LeastLayerCosts
    ) -> None:
        self.placements = placements
        self.config = config
        self.view = placements.view
        self.least_costs = least_costs
        self.batches = self.view.batches(config.data, config.micro_batch)
        self.max_extra_warmup = self.view.search.extra_warmup

        self._sums = LayerSums(placements, config, least_costs.runners)

    def candidates(
        self, stage: int, state: IntArray, start: IntArray, end: IntArray, extra_warmup: IntArray
    ) -> tuple[IntArray, Candidates]:
        """Return the indices of the proposed stages that fit into memory, and their costs.

        Each array has one entry per proposal for stage number `stage`. A proposal gets the fastest
        recomputation with which it fits.
        """
        self._sums.add_new_kinds()
        view = self.view
        config = self.config
        kind = self.placements.kind[state]

        # `parameters` is a count by proposal; `activations` is bytes as `[recompute, proposal]`.
        parameters, activations = self._sums.memory_terms(kind, start, end)
        in_flight = self._batches_in_flight(stage, extra_warmup)
        bytes_per_parameter = view.state_bytes(config.data, config.sharded)
        resident = parameters * bytes_per_parameter
        fits = resident + in_flight * activations <= self._sums.free_memory[:, kind]

        # `fits` is `[recompute, proposal]`. Keep the proposals that fit under some recomputation.
        fitting = np.flatnonzero(fits.any(axis=0))
        recompute = fits.argmax(axis=0)[fitting]  # The first that fits is the fastest.
        state, kind, start, end = (x[fitting] for x in (state, kind, start, end))

        times = self.seconds(recompute, kind, start, end)
        if view.sailor_fits:
            sync = self._sailor_sync(state, start, end)
            # Sailor counts the optimizer step of the first layer alone.
            update = self.seconds(recompute, kind, start, start + 1).update
        else:
            sync = self._ring_sync(state, parameters[fitting], end - start, times)
            update = times.update / (config.data if config.sharded else 1)

        return fitting, Candidates(
            state=state,
            start=start,
            end=end,
            extra_warmup=extra_warmup[fitting],
            recompute=recompute,
            forward=times.forward,
            work=times.work,
            sync=sync,
            update=update,
        )

    def _batches_in_flight(self, stage: int, extra_warmup: IntArray) -> IntArray:
        """Return the number of forward passes whose activations a stage holds at once."""
        # `usual_depth` is that number under the standard 1F1B schedule.
        in_flight: IntArray = usual_depth(stage, self.config.stages, 1) + extra_warmup

        # A stage cannot hold more passes than an iteration has, but Sailor's model ignores that.
        if not self.view.sailor_fits:
            in_flight = np.minimum(in_flight, self.batches)
        return in_flight

    def seconds(
        self, recompute: IntArray, kind: IntArray, start: IntArray, end: IntArray
    ) -> LayerTimes:
        """Return the times of some ranges of layers, each on the slowest cluster of its kind."""
        times = self._sums.seconds(recompute, kind, start, end)
        if self.view.sailor_fits:  # Sailor takes both passes from the same replica.
            return times

        # Each pass waits for its own slowest replica.
        return times._replace(work=times.forward + times.backward)

    def output(self, state: IntArray, end: IntArray) -> FloatArray:
        """Return the bytes that stages send on, which are the output of the layer before `end`."""
        self._sums.add_new_kinds()
        return self._sums.output(self.placements.kind[state], end)

    def _ring_sync(
        self, state: IntArray, parameters: FloatArray, layers: IntArray, times: LayerTimes
    ) -> FloatArray:
        """Return the synchronisation time that no pass hides, on a flat or a hierarchical ring."""
        # `rings` is `[state, ring, latency or s/B]`, so both of these are `[ring, candidate]`.
        latency, per_byte = np.ascontiguousarray(self.placements.rings[state].T)
        by_ring = exposed_sync(
            self.view.training,
            self.config.sharded,
            ring=(latency, per_byte),
            parameters=parameters,
            layers=layers,
            forward=times.forward,
            window=times.window,  # The backward pass without recomputation.
        )
        return np.asarray(by_ring.min(axis=0))

    def _sailor_sync(self, state: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the synchronisation time by Sailor's formula."""
        sync = np.zeros(len(state))
        for number in np.unique(state).tolist():
            in_state = state == number
            by_layer_range = self.placements.sailor_sync(number)  # [start, end]
            sync[in_state] = by_layer_range[start[in_state], end[in_state]]
        return sync
