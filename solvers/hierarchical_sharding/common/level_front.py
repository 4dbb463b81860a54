"""Exact Pareto front of uniform plans from the dynamic program over levels.

A uniform plan shards all layers alike. Its shard counts p, q, g and o are the total numbers of
shards of the parameters, their secondary copy (hpZ), the gradients and the optimizer state. Plans
with the same shard counts need the same memory, so only the fastest of them can be on the front.

`level_dp` finds that plan's communication time, for one number of micro-batches and one `keep`
setting (whether gathered parameters stay in memory for the backward pass). This module adds the
memory and compute of each *schedule*, which is a choice of micro-batches and recomputation. A
*variant* is the index of a schedule with a `keep` setting.
"""

import functools
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.hierarchical_sharding.costs.families import PlanFamily
from planner.models.hierarchical_sharding.costs.pareto import NO_POINTS, Points, merge_front
from planner.models.hierarchical_sharding.costs.tables import (
    buffer_bytes,
    optimizer_seconds,
    state_bytes,
)
from planner.models.hierarchical_sharding.costs.uniform import Variant, variants
from planner.models.hierarchical_sharding.hierarchy.divisors import batch_of, vectors_of
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.models.hierarchical_sharding.view import View
from planner.solvers.hierarchical_sharding.common.level_costs import Bits, bit_choices
from planner.solvers.hierarchical_sharding.common.level_dp import LevelDP


class LevelSpace:
    """The fastest plan for each tuple of shard counts.

    `front` returns the Pareto-optimal ones as `Points`: columns of memory and time, and two indices
    from which `plans` recovers the plans themselves.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.variants = variants(view)

    def front(self, stop: Callable[[], bool] = lambda: False) -> Points | None:
        """Return the Pareto front, or `None` if `stop` interrupts the search."""
        microbatch_counts = sorted({schedule.microbatches for schedule in self.view.schedules})

        front = NO_POINTS
        for keep in sorted({variant.keep for variant in self.variants}):
            for microbatches in microbatch_counts:
                program = LevelDP(self.view, microbatches=microbatches, keep=keep)
                communication = _min_communication(program, stop)
                if communication is None:
                    return None
                front = self._merge(front, program, communication)
        return front

    def _merge(self, front: Points, program: LevelDP, communication: FloatArray) -> Points:
        """Merge a program's plans into the front, under each matching schedule.

        `communication` has the seconds of each row of `program.shard_counts`, which is (rows, 4).
        """
        view = self.view
        keep = program.keep
        p, q, g, o = program.shard_counts.T.astype(np.float64)
        memory = state_bytes(view, (p, q, g, o), keep) + buffer_bytes(view, (p, q, g, o), keep)
        time = communication + optimizer_seconds(view, o)

        # Sharded parameters (p > 1) need a `keep` setting that the user allows. Replicated ones are
        # never gathered, so they take `keep` off, whatever the user allows.
        allowed = np.where(p > 1, keep in view.keep_choices, not keep)

        for index, variant in enumerate(self.variants):
            schedule = view.schedules[variant.schedule]
            if (schedule.microbatches, variant.keep) != (program.microbatches, program.keep):
                continue

            compute = 0.0
            if view.minimises_step_time:  # Otherwise the objective is communication alone.
                compute = program.microbatches * (schedule.forward + schedule.backward)
            used = memory + schedule.activations + view.reserved_memory
            points = Points(
                memory=used,
                time=time + compute,
                plan=np.arange(len(time)),  # The row of `program.shard_counts`.
                variant=np.full(len(time), index),
            )
            front = merge_front(front, points.take(allowed))
        return front

    def plans(self, points: Points) -> list[UniformPlan]:
        """Return the plans of some points, solving the dynamic program again for each."""
        pairs = zip(points.plan.tolist(), points.variant.tolist(), strict=True)
        return [self._plan(row, self.variants[variant]) for row, variant in pairs]

    def _plan(self, row: int, variant: Variant) -> UniformPlan:
        """Return the fastest plan with the shard counts of a row, by backtracking."""
        microbatches = self.view.schedules[variant.schedule].microbatches
        program = LevelDP(self.view, microbatches=microbatches, keep=variant.keep)

        # The front does not record which bit widths gave its time, so all are tried again.
        best_time = np.inf
        for bits in bit_choices(self.view):
            tables = program.solve(bits)
            assert tables is not None
            time = _communication(program, tables, bits)[row]
            if time < best_time:
                best_time = time
                best_tables = tables
                best_bits = bits

        # The shards of p, q, g and o at each level of the cluster, shape (levels, 4).
        degrees = program.backtrack(best_tables, row, best_bits)

        # A batch of plans stores each column of `degrees` as its index among all such `vectors`.
        # This batch has a single plan, so each index is an array of length 1.
        vectors = vectors_of(program.fanout)
        p_index, q_index, g_index, o_index = vectors.indices(degrees.T)[:, None]
        family = PlanFamily(self.view)
        batch = batch_of(vectors, p_index, q_index, g_index, o_index)

        # `sharding` builds the plan's record, and chooses its fastest bit widths itself.
        sharding = family.sharding(batch, row=0, keep=variant.keep)
        return UniformPlan(sharding=sharding, schedule=variant.schedule)


def _min_communication(program: LevelDP, stop: Callable[[], bool]) -> FloatArray | None:
    """Return the least communication time by tuple of shard counts; `None` if `stop` interrupts.

    The minimum is over the allowed bit widths to which the collectives quantise their data.
    """
    times = []
    for bits in bit_choices(program.view):
        tables = program.solve(bits, stop)
        if tables is None:
            return None
        times.append(_communication(program, tables, bits))
    return functools.reduce(np.minimum, times)


def _communication(program: LevelDP, tables: list[FloatArray], bits: Bits) -> FloatArray:
    """Return the seconds of transfers and quantisation, by tuple of shard counts."""
    # Table l is indexed by [shard counts of the first l levels, those of the remaining levels].
    # After the last level none remain, so that table has a single column.
    transfer_time = tables[-1][:, 0]
    return transfer_time + program.quantisation_time(bits)
