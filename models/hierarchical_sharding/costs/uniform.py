"""Exhaustive enumeration of uniform plans, and their Pareto front.

A plan is a chain and a `Variant`. All classes of layers have the same fanouts here.

Chains are priced in batches, and each batch is merged into the front of memory and time, so the
plans are never all held at once. A point of the front records only the positions of its chain
(`plan`) and its variant, from which `PlanSpace.plans` rebuilds the plan.
"""

import functools
import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.families import candidate_batches, plan_families
from planner.models.hierarchical_sharding.costs.lattice import chain_count
from planner.models.hierarchical_sharding.costs.pareto import NO_POINTS, Points, merge_front
from planner.models.hierarchical_sharding.costs.tables import (
    Durations,
    buffer_bytes,
    objective_time,
    state_bytes,
)
from planner.models.hierarchical_sharding.frameworks.overhead import uniform_overheads
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, vectors_of
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.models.hierarchical_sharding.view import View

MAX_VERIFIED_PLANS = 20_000_000
"""Largest `verification_size` for which a certificate is checked by enumeration."""
NO_UNIFORM = "layer classes are replicated over different devices, so no uniform plan exists"


class Variant(NamedTuple):
    """The choices of a plan other than its degree vectors."""

    schedule: int
    """Index of the micro-batch size and recomputation in `view.schedules`."""
    keep: bool
    """Whether gathered parameters stay in memory for the backward pass."""
    family: int
    """Index of the framework and its bit widths in `plan_families`."""


def variants(view: View) -> tuple[Variant, ...]:
    """Return all variants, in the order that breaks ties."""
    # `False` is always added, because plans with replicated parameters have nothing to gather.
    #
    # Of two plans that tie, the first wins. When memory includes the frameworks' own buffers, FSDP2
    # ties `keep=True` with an unsharded secondary copy. `True` is simpler, so it then comes first.
    keeps = sorted({False, *view.keep_choices}, reverse=view.counts_framework_memory)
    choices = itertools.product(range(len(view.schedules)), keeps, range(len(plan_families(view))))
    return tuple(itertools.starmap(Variant, choices))


class PlanSpace:
    """The uniform plans that the policy allows, whatever their memory.

    `batches` replaces the chains to enumerate; it must yield the same ones on every call.
    """

    def __init__(
        self, view: View, batches: Callable[[], Iterable[PlanBatch]] | None = None
    ) -> None:
        self.view = view
        self.vectors = vectors_of(view.layers[0].fanout)
        """All degree vectors as `table` (vectors, levels), and each one's shards as `product`.
        The `states` of a batch are four columns of indices into these."""
        self.families = plan_families(view)
        self.variants = variants(view)
        self._batches = batches or functools.partial(candidate_batches, view)

    def points(self) -> Iterator[Points]:
        """Yield the memory and time of the allowed plans, for each batch and variant in turn."""
        view = self.view
        batch_start = 0
        for batch in self._batches():
            # Variants that differ only in their schedule share most of the work.
            shared_costs = functools.cache(functools.partial(self._costs, batch))
            for index, variant in enumerate(self.variants):
                rows, memory, durations = shared_costs(variant.family, variant.keep)
                schedule = view.schedules[variant.schedule]

                if view.counts_framework_memory:
                    # Add the framework's own buffers. `degrees` is (plans, states, levels).
                    degrees = self.vectors.table[np.stack(batch.take(rows).states, axis=1)]
                    family = self.families[variant.family]
                    memory = memory + uniform_overheads(
                        family.costs.view, family.framework, degrees, variant.keep, schedule
                    )

                memory = memory + schedule.activations + view.reserved_memory

                time = objective_time(view, schedule, durations)
                yield Points(memory, time, batch_start + rows, np.full(len(rows), index))
            batch_start += len(batch)

    def _costs(
        self, batch: PlanBatch, family: int, keep: bool
    ) -> tuple[IntArray, FloatArray, Durations]:
        """Return a batch's allowed rows, their bytes of state and buffers, and their durations."""
        rows = self.families[family].allowed_rows(batch, keep)
        plans = batch if len(rows) == len(batch) else batch.take(rows)

        shards = [self.vectors.product[state] for state in plans.states]
        memory = state_bytes(self.view, shards, keep) + buffer_bytes(self.view, shards, keep)
        return rows, memory, self.families[family].costs.durations(plans, keep)

    def front(self, stop: Callable[[], bool]) -> Points | None:
        """Return the Pareto front, or `None` if `stop` interrupts the enumeration."""
        front = NO_POINTS
        for points in self.points():
            if stop():
                return None
            front = merge_front(front, points)
        return front

    def plans(self, points: Points) -> list[UniformPlan]:
        """Return the plans of some points, recovered in one more pass over the chains."""
        plans = {}
        batch_start = 0
        for batch in self._batches():
            rows = points.plan - batch_start
            is_in_batch = (rows >= 0) & (rows < len(batch))
            for point in np.flatnonzero(is_in_batch).tolist():
                variant = self.variants[points.variant[point]]
                sharding = self.families[variant.family].sharding(batch, rows[point], variant.keep)
                plans[point] = UniformPlan(sharding=sharding, schedule=variant.schedule)
            batch_start += len(batch)
        return [plans[point] for point in range(len(points))]


def uniform_front(view: View) -> Points:
    """Return the front's memory and time, skipping dominated secondary copies for speed."""
    space = PlanSpace(view, functools.partial(candidate_batches, view, prune=True))
    return functools.reduce(merge_front, space.points(), NO_POINTS)


def has_uniform_plans(view: View) -> bool:
    """Return whether one sharding can serve every layer class."""
    return len({layer.fanout for layer in view.layers}) == 1


def uniform_plan_count(view: View) -> int:
    """Return the number of chains times the schedules and `keep` settings."""
    choices = len(view.schedules) * len({False, *view.keep_choices})
    if "any" not in view.frameworks:  # Only chains that the listed frameworks can run count.
        return sum(map(len, candidate_batches(view))) * choices
    return chain_count(view.layers[0].fanout, secondary=view.secondary) * choices


def verification_size(view: View) -> int:
    """Return the number of plans by which the effort of a certificate check is estimated."""
    # `view.secondary` allows secondary copies. The check skips dominated ones, so copies are not
    # counted. It cannot skip them under a limit on process groups (`communicators`), because a
    # slower copy may reuse a group.
    secondary = view.secondary and view.communicators is not None
    keep_settings = len({False, *view.keep_choices})
    if view.mixed:
        # Layers may be sharded differently. Each class is priced once, for all schedules.
        chains = sum(chain_count(layer.fanout, secondary=secondary) for layer in view.layers)
        return chains * keep_settings

    chains = chain_count(view.layers[0].fanout, secondary=secondary)
    return chains * keep_settings * len(view.schedules)


def why_not_verifiable(view: View) -> str | None:
    """Return why a certificate check cannot enumerate the plans, or `None` if it can."""
    if not view.mixed and not has_uniform_plans(view):
        return NO_UNIFORM
    if (size := verification_size(view)) > MAX_VERIFIED_PLANS:
        return f"{size:,} sharding combinations are too many to enumerate again"
    return None
