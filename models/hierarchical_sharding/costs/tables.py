"""Vectorised time and memory of ZeRO-style sharding plans, by table look-up.

A degree vector gives a state's number of shards at each level of the cluster, innermost first. On 4
nodes of 8 GPUs, the fanouts are n = (8, 4). The vector s = (8, 1) shards a state within each node,
and its product S = 8 is the shard count. Vectors are divided level by level, so n / s = (1, 4) is
the group of the 4 replicas of one shard.

A plan has four vectors: s_p for the parameters, s_q for their secondary copy (hpZ), s_g for the
gradients and s_o for the optimizer state. With Psi parameters of w_p bytes, gradients of w_g bytes
and A micro-batches, an optimizer step runs

    forward    A times all-gather      of w_p Psi         over s_p
    backward   A times all-gather      of w_p Psi         over s_q     (not with `keep`)
    gradients  A times reduce-scatter  of w_g Psi         over s_g
    sync       once reduce-scatter     of w_g Psi / S_g   over s_o / s_g
               and  all-reduce         of w_g Psi / S_o   over n / s_o
    update     once all-gather         of w_p Psi / S_p   over s_o / s_p

each scaled by its bit width. A collective thus depends on one shard count and one vector, so it is
tabulated over those. `keep` means that gathered parameters stay until the backward pass. A
`PlanBatch` holds the vectors as indices p, q, g and o, where 0 means replicated.

Three settings of the view change these costs:

- `hybrid_rings`: as in HSDP, collectives use separate rings inside and between shard groups.
- `buckets`: the ZeRO stages below `bucket_stages` send gradient buckets instead of single layers.
- `overlap` and `exposed`: compute hides some of the communication; see `objective_time`.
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
    """Whether the framework overlaps `update` with compute even for unsharded parameters."""
    rings_apart: BoolArray
    """Whether the rings inside and between shard groups use different levels."""
    margin: FloatArray
    """The fraction added to the step time of a plan that only Megatron-FSDP runs."""


class CostTables:
    """Collective times summed over the layers of `view`, which must have the same fanouts.

    Attributes
    ----------
    forward, backward, gradients
        Seconds by [bit width, vector of the process group].
    sync, update
        Seconds of the reduce-scatter and the all-gather that run once per step, by
        [bit width, shard row, vector of the process group]. The shard row stands for the sharding
        of the buffer: s_g for `sync`, and s_p for `update`.
    all_reduce
        Seconds of the all-reduce between replicas, by [bit width, s_o].
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.vectors = vectors = vectors_of(view.layers[0].fanout)

        # The collectives of a micro-batch move whole layers, so they need a single shard row.
        unsharded = vectors.table[:1]  # Vector 0, whose degrees are all 1.
        self.forward = self._tabulate("forward", "all_gather", unsharded)[:, 0]
        self.backward = self._tabulate("backward", "all_gather", unsharded)[:, 0]
        self.gradients = self._tabulate("gradients", "reduce_scatter", unsharded)[:, 0]

        # `sync` and `update` move one shard, so their tables need a row for each size of shard.
        # `_shard_row` gives the row of each vector. Vectors with the same shard count share a row,
        # except below oversubscribed switches (`uplinks`), where the shards' positions matter too.
        self._shard_row = np.arange(len(vectors)) if view.machine.uplinks else vectors.size_index
        _, first_of_row = np.unique(self._shard_row, return_index=True)
        sharded = vectors.table[first_of_row]
        self.sync = self._tabulate("sync", "reduce_scatter", sharded)
        self.update = self._tabulate("update", "all_gather", sharded)

        # The all-reduce depends on s_o alone, which fixes both the shard and the group n / s_o.
        # So for each s_o, only that one pair of a row and a column is kept.
        replicas = vectors.indices(np.array(vectors.fanout) // vectors.table)
        all_reduce = self._tabulate("sync", "all_reduce", sharded)
        self.all_reduce = all_reduce[:, self._shard_row, replicas]

        # The lowest ZeRO stages may send gradient buckets, which have another latency than layers.
        self._bucket_tables = CostTables(view.in_buckets()) if view.buckets else None

    def durations(self, plans: PlanBatch, keep: bool, bits: Precisions | None = None) -> Durations:
        """Return the time of each collective at `bits`, or else at its fastest allowed width."""
        seconds = {}
        for name, by_width in self.by_bit_width(plans).items():
            if bits is None:
                seconds[name] = functools.reduce(np.minimum, by_width)
            else:
                seconds[name] = by_width[self.view.bits(name).index(getattr(bits, name))]
        if keep:
            seconds["backward"] = np.zeros(len(plans))
        seconds["optimizer"] = optimizer_seconds(self.view, self.vectors.product[plans.optimizer])

        # These two corrections concern the plans that Megatron-FSDP runs; see `Durations`.
        overlaps_update, margin = megatron_terms(self.view, self.vectors, plans, keep)
        return Durations(
            **seconds,
            stage=plans.zero_stages,
            overlaps_update=overlaps_update,
            rings_apart=self.vectors.has_rings_apart(plans),
            margin=margin,
        )

    def by_bit_width(self, plans: PlanBatch) -> dict[str, list[FloatArray]]:
        """Return the seconds of each collective, one array for each of `view.bits(name)`."""
        # `optimizer_gradients` is the index of s_o / s_g, and `optimizer_parameters` of s_o / s_p.
        p, q, g, o = plans.states
        row = self._shard_row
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
            # Replicated parameters are gathered in two steps: over s_o / s_g, and then over s_g.
            between_groups = self.update[:, row[g], plans.optimizer_gradients]
            inside_groups = self.update[:, 0, g]  # Shard row 0 is the unsharded buffer.
            in_two_steps = between_groups + inside_groups
            seconds["update"] = list(np.where(p == 0, in_two_steps, seconds["update"]))

        if self._bucket_tables is not None:
            uses_buckets = plans.zero_stages < self.view.bucket_stages
            for name, in_buckets in self._bucket_tables.by_bit_width(plans).items():
                seconds[name] = list(np.where(uses_buckets, in_buckets, seconds[name]))
        return seconds

    def _tabulate(self, collective: str, operation: str, shards: IntArray) -> FloatArray:
        """Return seconds including quantisation, shape (bit widths, rows of `shards`, vectors).

        Each row of `shards` is a degree vector, and the collective's buffer is one of its shards.
        """
        view = self.view
        vectors = self.vectors
        shard_counts = shards.prod(axis=1)
        outermost_degrees = shards[:, -1]
        width = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        passes = 2 if operation == "all_reduce" else 1
        quantisation_per_byte = passes * getattr(view.precision.kernel, collective)

        tables = np.zeros((len(view.bits(collective)), len(shard_counts), len(vectors)))
        for table, bits in zip(tables, view.bits(collective), strict=True):
            for layer in view.layers:
                payload = width * layer.parameters / shard_counts
                volumes = view.wire_share(bits) * payload
                # At the outermost level, the members of a group are not neighbours: between them
                # lie the holders of the other shards and of other experts. That distance matters
                # below oversubscribed switches.
                strides = outermost_degrees * layer.experts[-1]
                seconds = collective_times(
                    view.machine, vectors, volumes, layer.buckets, operation, strides
                )
                # A group of one device sends nothing, and so quantises nothing.
                if bits < 16:
                    seconds[:, vectors.product > 1] += quantisation_per_byte * payload[:, None]
                table += layer.count * seconds
        return tables


def state_bytes(view: View, shard_counts: Sequence[FloatArray], keep: bool) -> FloatArray:
    """Return the model state per device, given the shard counts S_p, S_q, S_g and S_o."""
    p, q, g, o = shard_counts
    weights = view.parameter_bytes * view.parameters
    gradients = view.gradient_bytes * view.parameters
    optimizer = view.optimizer_bytes * view.parameters

    secondary_copy = np.where(q != p, weights / q, 0.0)
    state = weights / p + gradients / g + optimizer / o + secondary_copy
    return state + weights if keep else state


def buffer_bytes(view: View, shard_counts: Sequence[FloatArray], keep: bool) -> FloatArray:
    """Return the communication buffers per device: one unit of gradients, two of parameters."""
    p, _, g, _ = shard_counts
    unit = max(layer.unit for layer in view.layers)  # The most parameters gathered at once.
    scatter = np.where(g > 1, view.gradient_bytes * unit, 0.0)
    if keep:
        return scatter  # The gathered parameters count as state.
    return scatter + np.where(p > 1, 2 * view.parameter_bytes * unit, 0.0)


def optimizer_seconds(view: View, shard_counts: FloatArray) -> FloatArray:
    """Return what the optimizer adds to the objective, given the shard counts S_o."""
    seconds_per_parameter = view.optimizer_time if view.minimises_step_time else 0.0
    return seconds_per_parameter * view.parameters / shard_counts


def objective_time(view: View, schedule: Schedule, times: Durations) -> FloatArray:
    """Return the objective of each plan: seconds of communication, or of the whole step.

    The step time depends on `training.overlap`. With `none`, compute and collectives add up. With
    `prefetch`, a pass overlaps with its own collectives. With `all`, the only mode that sets
    `view.exposed`, the collectives that run once per step can overlap too.
    """
    microbatches = schedule.microbatches
    per_microbatch = times.forward + times.backward + times.gradients
    communication = microbatches * per_microbatch + times.sync + times.update
    if not view.minimises_step_time:
        return communication

    scale = 1 + times.margin
    compute = microbatches * (schedule.forward + schedule.backward)
    without_overlap = compute + communication + times.optimizer
    if not view.overlap:
        return scale * without_overlap

    during_backward = times.backward + times.gradients
    if view.exposed is None:
        # `overlap: prefetch`. Each pass takes as long as its compute or its collectives.
        forward: FloatArray = np.maximum(schedule.forward, times.forward)
        backward: FloatArray = np.maximum(schedule.backward, during_backward)
        passes = microbatches * (forward + backward)
        return scale * (passes + times.sync + times.update + times.optimizer)

    # `overlap: all` also hides `sync` in the last backward pass, and the `update` of sharded
    # parameters in the first forward pass. Only sharded parameters are gathered in that pass.
    gathers_parameters = times.forward > 0
    update = np.where(gathers_parameters | times.overlaps_update, times.update, 0.0)
    hidden = view.hidden_seconds(
        schedule.forward, microbatches, times.forward, update, times.rings_apart
    )
    hidden += view.hidden_seconds(
        schedule.backward, microbatches, during_backward, times.sync, times.rings_apart
    )

    # The fraction `exposed` of the hidden time still lengthens the step. Each ZeRO stage that
    # sends buckets has its own fraction, and all higher stages share the last one.
    bucket_exposed = view.buckets.exposed if view.buckets else ()
    exposed_by_stage = np.array([*bucket_exposed, view.exposed])
    exposed = exposed_by_stage[np.minimum(times.stage, len(bucket_exposed))]
    return np.asarray(scale * (without_overlap - (1 - exposed) * hidden))
