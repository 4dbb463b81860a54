"""Vectorised time and memory of ZeRO-style sharding plans, by table look-up.

A degree vector gives a state's number of shards at each level of the cluster, innermost first. On 4
nodes of 8 GPUs, the fanouts are n = (8, 4). The vector s = (8, 1) shards a state within each node,
and its product S = 8 is the shard count. Vectors are divided level by level, so n / s = (1, 4) is
the group of the 4 replicas of one shard.

A plan has four vectors: s_p for the parameters, s_q for their secondary copy (hpZ), s_g for the
gradients and s_o for the optimizer state. A `PlanBatch` holds them as indices into `vectors.table`
[vector, level], and `vectors.product` has each vector's S.
"""

import functools
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.collectives import collective_times
from planner.models.hierarchical_sharding.frameworks.overhead import megatron_takes_zero3
from planner.models.hierarchical_sharding.frameworks.rules import (
    is_left_to_deepspeed,
    is_plain_zero3,
    megatron_terms,
)
from planner.models.hierarchical_sharding.hierarchy.divisors import (
    DegreeVectors,
    PlanBatch,
    vectors_of,
)
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.plan import Precisions
from planner.models.hierarchical_sharding.view import View

REPLICATED = 0
"""The index of the vector whose degrees are all 1."""
UNSHARDED = 0
"""The size class of a buffer that is not sharded; see `_size_classes`."""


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
    """Whether the rings inside and between shard groups use different levels, and so can run at
    the same time."""
    margin: FloatArray
    """The fraction by which the step time is raised if Megatron-FSDP is the only allowed framework
    that can run the plan; 0 otherwise."""
    hides_nothing: BoolArray
    """Whether only DeepSpeed's ZeRO-3 can run the plan, while the instance has FSDP's overlap."""
    is_plain_zero3: BoolArray
    """Whether the plan is the one that `megatron_takes_zero3` decides on."""


class CostTables:
    """Collective times summed over the layers of `view`, which must have the same fanouts.

    With W bytes of parameters and G bytes of gradients, the collectives are

                                     buffer     group        runs
        forward    all-gather        W          s_p          per micro-batch
        backward   all-gather        W          s_q          per micro-batch, but not with `keep`
        gradients  reduce-scatter    G          s_g          per micro-batch
        sync       reduce-scatter    G / S_g    s_o / s_g    once per step
                   and all-reduce    G / S_o    n / s_o      once per step
        update     all-gather        W / S_p    s_o / s_p    once per step

    Attributes
    ----------
    forward, backward, gradients
        Seconds by [bit width, group].
    sync, update
        Seconds of the reduce-scatter and the all-gather, by [bit width, size class, group]. The
        buffer is one shard, and vectors whose shards cost the same have the same *size class*.
    all_reduce
        Seconds by [bit width, s_o], since s_o fixes both the buffer and the group.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.vectors = vectors = vectors_of(view.layers[0].fanout)

        # The collectives of a micro-batch have just one buffer, the unsharded one.
        unsharded = vectors.table[REPLICATED, None]
        self.forward = self._tabulate("forward", "all_gather", unsharded)[:, 0]
        self.backward = self._tabulate("backward", "all_gather", unsharded)[:, 0]
        self.gradients = self._tabulate("gradients", "reduce_scatter", unsharded)[:, 0]

        # One vector of each size class stands for all vectors of that class.
        self._size_class = _size_classes(view, vectors)  # [vector]
        _, first_of_class = np.unique(self._size_class, return_index=True)
        representatives = vectors.table[first_of_class]
        self.sync = self._tabulate("sync", "reduce_scatter", representatives)
        self.update = self._tabulate("update", "all_gather", representatives)
        self.all_reduce = self._all_reduce_table(representatives)

        # With `view.buckets`, the ZeRO stages below `view.bucket_stages` communicate in buckets
        # instead of layer by layer. That changes the latency, so they get tables of their own.
        self._bucket_tables = CostTables(view.in_buckets()) if view.buckets else None

    def _all_reduce_table(self, representatives: IntArray) -> FloatArray:
        """Return the seconds to all-reduce one shard among its replicas, by [bit width, s_o]."""
        vectors = self.vectors
        by_class_and_group = self._tabulate("sync", "all_reduce", representatives)
        replica_group = vectors.indices(np.array(vectors.fanout) // vectors.table)  # n / s_o

        # Entry i of the result has the size class of vector i, and the replica group of vector i.
        return by_class_and_group[:, self._size_class, replica_group]

    def durations(self, plans: PlanBatch, keep: bool, bits: Precisions | None = None) -> Durations:
        """Return each collective's time at its width in `bits`, or else at its fastest width."""
        seconds = {}
        for name, by_width in self.by_bit_width(plans).items():
            if bits is None:
                seconds[name] = functools.reduce(np.minimum, by_width)
            else:
                seconds[name] = by_width[self.view.bits(name).index(getattr(bits, name))]
        if keep:
            seconds["backward"] = np.zeros(len(plans))
        seconds["optimizer"] = optimizer_seconds(self.view, self.vectors.product[plans.optimizer])

        # DeepSpeed quantises no other collective without one of these two.
        widths = [
            min(self.view.bits(name)) if bits is None else getattr(bits, name)
            for name in ("forward", "gradients")
        ]
        is_unquantised = min(widths) == 16

        overlaps_update, margin = megatron_terms(self.view, self.vectors, plans, keep)
        return Durations(
            **seconds,
            stage=plans.zero_stages,
            overlaps_update=overlaps_update,
            rings_apart=self.vectors.has_rings_apart(plans),
            margin=margin,
            hides_nothing=is_left_to_deepspeed(self.view, self.vectors, plans),
            is_plain_zero3=is_plain_zero3(self.vectors, plans, keep) & is_unquantised,
        )

    def by_bit_width(self, plans: PlanBatch) -> dict[str, list[FloatArray]]:
        """Return the seconds of each collective, one array per allowed width in `view.bits`."""
        # Each of these arrays has one table index per plan.
        s_p, s_q, s_g, s_o = plans.states
        s_o_over_s_g = plans.optimizer_gradients
        s_o_over_s_p = plans.optimizer_parameters
        gradient_class = self._size_class[s_g]
        parameter_class = self._size_class[s_p]

        seconds = {
            "forward": [table[s_p] for table in self.forward],
            "backward": [table[s_q] for table in self.backward],
            "gradients": [table[s_g] for table in self.gradients],
            "sync": [
                reduce_scatter[gradient_class, s_o_over_s_g] + all_reduce[s_o]
                for reduce_scatter, all_reduce in zip(self.sync, self.all_reduce, strict=True)
            ],
            "update": [table[parameter_class, s_o_over_s_p] for table in self.update],
        }

        if self.view.hybrid_rings:
            # As in HSDP, replicated parameters are updated by two separate all-gathers. These
            # retrace the gradients' reduce-scatters: first over s_o / s_g, and then over s_g.
            between_groups = self.update[:, gradient_class, s_o_over_s_g]
            inside_groups = self.update[:, UNSHARDED, s_g]
            in_two_steps = between_groups + inside_groups
            seconds["update"] = list(np.where(s_p == REPLICATED, in_two_steps, seconds["update"]))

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
        machine = view.machine_for(operation)
        shard_counts = shards.prod(axis=1)
        outermost_degrees = shards[:, -1]
        element_bytes = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        passes = 2 if operation == "all_reduce" else 1
        kernel_seconds_per_byte = getattr(view.precision.kernel, collective)
        quantisation_per_byte = passes * kernel_seconds_per_byte

        tables = np.zeros((len(view.bits(collective)), len(shard_counts), len(vectors)))
        for table, bits in zip(tables, view.bits(collective), strict=True):
            for layer in view.layers:  # Each stands for `count` equal layers.
                payload = element_bytes * layer.parameters / shard_counts
                volumes = view.wire_share(bits) * payload  # The bytes after quantisation.

                # A group's members hold the same shard of the same experts. With 2 shards across
                # nodes, they are on the nodes 0, 2, 4, ..., a stride of 2; expert parallelism
                # across nodes multiplies it. The stride decides how much of a ring's traffic
                # crosses oversubscribed switches.
                strides = outermost_degrees * layer.experts[-1]
                seconds = collective_times(
                    machine, vectors, volumes, layer.buckets, operation, strides
                )
                # Widths below 16 bits need quantisation, unless the group is a single device.
                if bits < 16:
                    seconds[:, vectors.product > 1] += quantisation_per_byte * payload[:, None]
                table += layer.count * seconds
        return tables


def _size_classes(view: View, vectors: DegreeVectors) -> IntArray:
    """Return the size class of each vector: a number shared by those whose shards cost the same."""
    if view.machine.uplinks:
        # Below oversubscribed switches, the position of a shard matters as well as its size.
        return np.arange(len(vectors))
    return vectors.size_index  # This numbers the distinct shard counts.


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
    unit = max(layer.largest_unit for layer in view.layers)
    scatter = np.where(g > 1, view.gradient_bytes * unit, 0.0)
    if keep:
        return scatter  # The gathered parameters count as state.
    return scatter + np.where(p > 1, 2 * view.parameter_bytes * unit, 0.0)


def optimizer_seconds(view: View, shard_counts: FloatArray) -> FloatArray:
    """Return what the optimizer adds to the objective, given the shard counts S_o."""
    seconds_per_parameter = view.optimizer_time if view.minimises_step_time else 0.0
    return seconds_per_parameter * view.parameters / shard_counts


def objective_time(view: View, schedule: Schedule, times: Durations) -> FloatArray:
    """Return the objective of each plan: seconds of communication, or of the whole step."""
    microbatches = schedule.microbatches
    per_microbatch = times.forward + times.backward + times.gradients
    communication = microbatches * per_microbatch + times.sync + times.update
    if not view.minimises_step_time:
        return communication

    scale = 1 + times.margin
    compute = microbatches * (schedule.forward + schedule.backward)
    without_overlap = compute + communication + times.optimizer

    # `training.overlap` has three modes.
    if not view.overlap:  # `none`
        return scale * without_overlap
    if _only_prefetches(view):  # `prefetch`
        return scale * _step_with_prefetch(schedule, times)

    time = np.asarray(scale * (without_overlap - _saved_by_full_overlap(view, schedule, times)))
    if not megatron_takes_zero3(view, schedule):
        return time

    # The margin takes at most the gain of the overlap, so that more memory is never slower.
    overlapping = replace(times, hides_nothing=np.zeros_like(times.hides_nothing))
    saved = _saved_by_full_overlap(view, schedule, overlapping)
    with_margin = (1 + view.megatron_margin) * (without_overlap - saved)
    return np.where(times.is_plain_zero3, np.minimum(with_margin, without_overlap), time)


def _only_prefetches(view: View) -> bool:
    """Return whether the overlap is `prefetch`, which unlike `all` has no exposed fraction."""
    return view.exposed is None


def _step_with_prefetch(schedule: Schedule, times: Durations) -> FloatArray:
    """Return the step time if each pass takes the longer of its compute and its collectives."""
    forward: FloatArray = np.maximum(schedule.forward, times.forward)
    backward: FloatArray = np.maximum(schedule.backward, times.backward + times.gradients)
    passes = schedule.microbatches * (forward + backward)
    return passes + times.sync + times.update + times.optimizer


def _saved_by_full_overlap(view: View, schedule: Schedule, times: Durations) -> FloatArray:
    """Return the seconds that `overlap: all` saves, which also hides `sync` and `update`."""
    microbatches = schedule.microbatches

    # The forward passes hide their all-gathers. The first one also hides `update`, if the
    # parameters are sharded or the framework overlaps it anyway.
    has_sharded_parameters = times.forward > 0
    hideable_update = np.where(has_sharded_parameters | times.overlaps_update, times.update, 0.0)
    hidden = view.hidden_seconds(
        compute=schedule.forward,
        microbatches=microbatches,
        per_microbatch=times.forward,
        once=hideable_update,
        rings_apart=times.rings_apart,
    )

    # The backward passes hide their own collectives, and the last one also hides `sync`.
    during_backward = times.backward + times.gradients
    hidden += view.hidden_seconds(
        compute=schedule.backward,
        microbatches=microbatches,
        per_microbatch=during_backward,
        once=times.sync,
        rings_apart=times.rings_apart,
    )
    exposed = np.where(times.hides_nothing, 1.0, _exposed_fraction(view, times.stage))
    return np.asarray((1 - exposed) * hidden)


def _exposed_fraction(view: View, zero_stages: IntArray) -> FloatArray:
    """Return the fraction of each plan's hidden communication that still lengthens the step."""
    fraction = np.full(np.shape(zero_stages), view.exposed, dtype=float)
    if view.buckets:
        # The lowest ZeRO stages send buckets, and each has a fraction of its own.
        for stage, bucket_fraction in enumerate(view.buckets.exposed):
            fraction[zero_stages == stage] = bucket_fraction
    return fraction
