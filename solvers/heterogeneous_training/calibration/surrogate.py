"""Vectorised surrogate of a run's time and memory, as functions of the calibration constants.

It evaluates many sets of constants at once, for finite differences. The layers use the evaluator's
formulas. Only the schedule is replaced by a closed form, whose offset `constants` corrects.
"""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.costs.compute import Device
from planner.models.costs.parts import Ring
from planner.models.costs.pricing import model_costs, reserved_bytes
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS, Rings
from planner.models.heterogeneous_training.simulation.iteration import Iteration


class Estimate(NamedTuple):
    """One entry per set of constants."""

    seconds: FloatArray
    allocated: FloatArray
    reserved: FloatArray


class RunSurrogate:
    """A plan on one cluster whose stages differ only in their layers."""

    def __init__(self, iteration: Iteration) -> None:
        view = iteration.view
        stages = len(iteration.stages)
        self._iteration = iteration
        self._fit = view.constants[0]
        self._layout = iteration.layouts[0]
        rings = view.prices.rings(self._layout, iteration.places[0], iteration.sharing[0])
        self._rings = rings or NO_RINGS
        kinds = view.prices.kinds
        # [stage, part]: how often a stage has each kind of layer, the embedding and the output.
        self._counts = np.zeros((stages, kinds.max() + 3))
        for chunk, (first, end) in enumerate(iteration.spans):
            np.add.at(self._counts[chunk % stages], kinds[first:end], 1)
        self._counts[0, -2] = self._counts[-1, -1] = 1
        self._memory = np.array([[stage.memory] for stage in iteration.stages])
        self._buffers = view.prices.costs(0, self._layout, self._rings).output.buffers
        self._transfer_times = np.array(
            [[each.busy] for each in iteration.boundaries[: stages - 1]]
        )

    def estimate(self, constants: Mapping[str, FloatArray]) -> Estimate:
        """Return the estimates for `constants`, which replace those of the run's calibration."""
        view = self._iteration.view
        layout = self._layout
        fit = self._fit.model_copy(update=constants)
        slower = self._fit.link_efficiency / fit.link_efficiency
        rings = Rings._make(
            ring if ring.uses_nics else Ring(ring.latency, ring.per_byte * slower)
            for ring in self._rings
        )
        device = Device.of(view.clusters[0].gpu, fit)
        links = view.prices.links(0, rings)
        costs = model_costs(view.transformer, view.prices.sequence, layout, device, links)
        parts = (*costs.layers, costs.embedding, costs.output)
        zero = np.zeros_like(slower)
        work = self._counts @ [zero + part.forward + part.backward for part in parts]
        work += 2 * layout.interleave * costs.handoff
        tail = self._counts[0] @ [zero + part.sync + part.update for part in parts]
        handling = costs.sent / layout.tensor * fit.send_time / 1e9
        seconds = self._schedule(work, handling) + tail + costs.sync_latency
        more_logits = self._counts[:, -1:] * (zero + costs.output.buffers - self._buffers)
        allocated = (self._memory + more_logits).max(axis=0)
        return Estimate(seconds, allocated, reserved_bytes(allocated, fit))

    def _schedule(self, work: FloatArray, handling: FloatArray) -> FloatArray:
        """Return the seconds of all passes, from those of each stage per micro-batch."""
        iteration = self._iteration
        if len(work) == 1:
            return np.asarray(iteration.batches * work[0])
        chunks = self._layout.interleave
        sends = self._transfer_times + handling
        ramp = (work.sum(axis=0) - work.max(axis=0)) / chunks + 2 * sends.sum(axis=0)
        if iteration.view.blocks_sends(chunks):
            work = work.copy()
            work[:-1] += sends
            work[1:] += sends
        return np.asarray(iteration.batches * work.max(axis=0) + ramp)
