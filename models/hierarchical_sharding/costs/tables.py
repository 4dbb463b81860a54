"""Vectorised time and memory of ZeRO-style sharding plans, by table look-up.

Let s_p, s_q, s_g, s_o be the degree vectors of parameters, secondary copy, gradients and optimizer
state, S the product of a vector, and n the fanouts. With Psi parameters of w_p bytes, gradients of
w_g bytes and A micro-batches, an optimizer step runs

    forward    A times all-gather      of w_p Psi         over s_p
    backward   A times all-gather      of w_p Psi         over s_q     (not with `keep`)
    gradients  A times reduce-scatter  of w_g Psi         over s_g
    sync       once reduce-scatter     of w_g Psi / S_g   over s_o / s_g
               and  all-reduce         of w_g Psi / S_o   over n / s_o
    update     once all-gather         of w_p Psi / S_p   over s_o / s_p   (or through s_g)

each scaled by its bit width. A collective thus depends on one shard count and one vector, so it is
tabulated over those. `keep` means that gathered parameters stay until the backward pass.
"""

import functools
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.collectives import collective_times
from planner.models.hierarchical_sharding.frameworks.rules import megatron_terms
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, vectors_of
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.plan import Precisions
from planner.models.hierarchical_sharding.view import View


@dataclass(frozen=True, slots=True)
class Durations:
    """Seconds of each collective, one entry per plan; the first three are per micro-batch."""

    forward: FloatArray
    backward: FloatArray
    gradients: FloatArray
    sync: FloatArray
    update: FloatArray
    optimizer: FloatArray
    """Seconds of the optimizer itself; 0 if only communication counts."""
    stage: IntArray
    """The ZeRO stage."""
    overlaps_update: BoolArray
    apart: BoolArray
    margin: FloatArray


class CostTables:
    """Collective times summed over the layers of `view`, which must have the same fanouts."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.vectors = vectors = vectors_of(view.layers[0].fanout)
        unsharded = vectors.table[:1]
        # Below oversubscribed switches it also matters where the shards lie.
        self._row = np.arange(len(vectors)) if view.machine.uplinks else vectors.size_index
        sharded = vectors.table[np.unique(self._row, return_index=True)[1]]
        self.forward = self._tabulate("forward", "all_gather", unsharded)[:, 0]
        self.backward = self._tabulate("backward", "all_gather", unsharded)[:, 0]
        self.gradients = self._tabulate("gradients", "reduce_scatter", unsharded)[:, 0]
        self.sync = self._tabulate("sync", "reduce_scatter", sharded)
        self.update = self._tabulate("update", "all_gather", sharded)
        replicas = vectors.indices(np.array(vectors.fanout) // vectors.table)
        all_reduce = self._tabulate("sync", "all_reduce", sharded)
        self.all_reduce = all_reduce[:, self._row, replicas]
        self._in_buckets = CostTables(view.in_buckets()) if view.buckets else None

    def durations(self, plans: PlanBatch, keep: bool, bits: Precisions | None = None) -> Durations:
        """Return the time of each collective at `bits`, or else at its fastest allowed width."""
        chosen = {
            name: functools.reduce(np.minimum, seconds)
            if bits is None
            else seconds[self.view.bits(name).index(getattr(bits, name))]
            for name, seconds in self.by_bit_width(plans).items()
        }
        if keep:
            chosen["backward"] = np.zeros(len(plans))
        chosen["optimizer"] = optimizer_seconds(self.view, self.vectors.product[plans.optimizer])
        overlaps, margin = megatron_terms(self.view, self.vectors, plans, keep)
        stage, apart = plans.zero_stages, self.vectors.has_rings_apart(plans)
        return Durations(
            **chosen, stage=stage, overlaps_update=overlaps, apart=apart, margin=margin
        )

    def by_bit_width(self, plans: PlanBatch) -> dict[str, list[FloatArray]]:
        """Return the seconds of each collective, one array for each of `view.bits(name)`."""
        (p, q, g, o), row = plans.states, self._row
        seconds = {
            "forward": [table[p] for table in self.forward],
            "backward": [table[q] for table in self.backward],
            "gradients": [table[g] for table in self.gradients],
            "sync": [
                reduce_scatter[row[g], plans.optimizer_gradients] + all_reduce[o]
                for reduce_scatter, all_reduce in zip(self.sync, self.all_reduce, strict=True)
            ],
            "update": [table[row[p], plans.optimizer_parameters] for table in self.update],
        }
        if self.view.hybrid_rings:
            in_two = self.update[:, row[g], plans.optimizer_gradients] + self.update[:, 0, g]
            seconds["update"] = list(np.where(p == 0, in_two, seconds["update"]))
        if self._in_buckets is None:
            return seconds
        uses_buckets = plans.zero_stages < self.view.bucket_stages
        return {
            name: list(np.where(uses_buckets, in_buckets, seconds[name]))
            for name, in_buckets in self._in_buckets.by_bit_width(plans).items()
        }

    def _tabulate(self, collective: str, operation: str, shards: IntArray) -> FloatArray:
        """Return seconds including quantisation, shape (bit widths, rows of `shards`, vectors)."""
        shard_counts = shards.prod(axis=1)
        view, vectors = self.view, self.vectors
        width = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        passes = 2 if operation == "all_reduce" else 1
        kernel = passes * getattr(view.precision.kernel, collective)
        tables = np.zeros((len(view.bits(collective)), len(shard_counts), len(vectors)))
        for table, bits in zip(tables, view.bits(collective), strict=True):
            for layer in view.layers:
                payload = width * layer.parameters / shard_counts
                volumes = view.wire_share(bits) * payload
                strides = shards[:, -1] * layer.experts[-1]
                seconds = collective_times(
                    view.machine, vectors, volumes, layer.buckets, operation, strides
                )
                if bits < 16:
                    seconds[:, vectors.product > 1] += kernel * payload[:, None]
                table += layer.count * seconds
        return tables


def state_bytes(view: View, shard_counts: Sequence[FloatArray], keep: bool) -> FloatArray:
    """Return the model state per device, given the shard counts S_p, S_q, S_g and S_o."""
    p, q, g, o = shard_counts
    weights = view.parameter_bytes * view.parameters
    gradients = view.gradient_bytes * view.parameters
    optimizer = view.optimizer_bytes * view.parameters
    state = weights / p + gradients / g + optimizer / o + np.where(q != p, weights / q, 0.0)
    return state + weights if keep else state


def buffer_bytes(view: View, shard_counts: Sequence[FloatArray], keep: bool) -> FloatArray:
    """Return the communication buffers per device: one unit of gradients, two of parameters."""
    p, _, g, _ = shard_counts
    unit = max(layer.unit for layer in view.layers)
    scatter = np.where(g > 1, view.gradient_bytes * unit, 0.0)
    return scatter if keep else scatter + np.where(p > 1, 2 * view.parameter_bytes * unit, 0.0)


def optimizer_seconds(view: View, shard_counts: FloatArray) -> FloatArray:
    """Return what the optimizer adds to the objective, given the shard counts S_o."""
    return view.is_step * view.optimizer_time * view.parameters / shard_counts


def objective_time(view: View, schedule: Schedule, durations: Durations) -> FloatArray:
    """Return the objective of each plan: seconds of communication, or of the whole step."""
    d, microbatches = durations, schedule.microbatches
    communication = microbatches * (d.forward + d.backward + d.gradients) + d.sync + d.update
    if not view.is_step:
        return communication
    scale = 1 + d.margin
    serial = microbatches * (schedule.forward + schedule.backward) + communication + d.optimizer
    if not view.overlap:
        return scale * serial
    during_backward = d.backward + d.gradients
    if view.exposed is None:
        forward: FloatArray = np.maximum(schedule.forward, d.forward)
        backward: FloatArray = np.maximum(schedule.backward, during_backward)
        return scale * (microbatches * (forward + backward) + d.sync + d.update + d.optimizer)
    # `overlap: all` also hides `sync` in the last backward pass, and the `update` of sharded
    # parameters in the first forward pass.
    update = np.where((d.forward > 0) | d.overlaps_update, d.update, 0.0)
    hidden = view.hidden(schedule.forward, microbatches, d.forward, update, d.apart)
    hidden += view.hidden(schedule.backward, microbatches, during_backward, d.sync, d.apart)
    in_buckets = view.buckets.exposed if view.buckets else ()
    exposed = np.array([*in_buckets, view.exposed])[np.minimum(d.stage, len(in_buckets))]
    return np.asarray(scale * (serial - (1 - exposed) * hidden))
