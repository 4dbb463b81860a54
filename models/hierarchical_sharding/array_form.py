"""Uniform sharding plans as rows of integers, evaluated with the cost tables of `costs/`.

A uniform plan shards all layers alike. Its row has two parts:

1. The degrees: for each of `STATES` and each level of the cluster, the number of shards.
2. The options: `keep` (1 if gathered parameters stay in memory for the backward pass), the index
   of the schedule (micro-batching and recomputation), and the bit width of each collective that has
   a choice.

Below, p, q, g and o are the degrees of the parameters, their secondary copy (hpZ), the gradients
and the optimizer state. A row is well formed if, at every level, q divides p, p divides g,
g divides o, and o divides the level's fanout, such as the number of GPUs in a node.
"""

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.constraints.rule import Rule
from planner.models.hierarchical_sharding.costs import tables as costs
from planner.models.hierarchical_sharding.costs.families import plan_families
from planner.models.hierarchical_sharding.costs.uniform import NO_UNIFORM, has_uniform_plans
from planner.models.hierarchical_sharding.evaluate import shares_of
from planner.models.hierarchical_sharding.evaluation.quantities import (
    PEAK_MEMORY,
    ruled_view,
)
from planner.models.hierarchical_sharding.frameworks.overhead import uniform_overheads
from planner.models.hierarchical_sharding.frameworks.rules import active_collectives
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, batch_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import STATES, ShardingPlan, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE_RTOL

_KEEP_COLUMN = 0
"""Position of `keep` among the options."""


class ShardingDegrees(ArrayForm):
    """The degree of each state at each level, then `keep`, the schedule and optional bit widths."""

    is_integer = True

    def __init__(self, instance: HierarchicalSharding) -> None:
        view = ruled_view(instance)
        if not has_uniform_plans(view):
            raise CapabilityError(f"an array gives all layers one sharding, but {NO_UNIFORM}")
        self._view = view
        self._tables = costs.CostTables(view)
        self._families = plan_families(view)

        # The allowed values of each option, in the order of their columns.
        self._quantised = [name for name in COLLECTIVES if len(view.bits(name)) > 1]
        self._options = {"keep": (0, 1), "schedule": tuple(range(len(view.schedules)))}
        self._options |= {f"bits.{name}": view.bits(name) for name in self._quantised}

        degree_names = [f"{state}.{level}" for state in STATES for level in view.machine.names]
        self.axes = {"choice": [*degree_names, *self._options]}

        # The entries per plan in the largest temporary array; this limits the plans scored at once.
        self.work_size = len(COLLECTIVES) * len(degree_names)

        schedules = "; ".join(
            f"{index}: {schedule.name}" for index, schedule in enumerate(view.schedules)
        )
        # `quantity` tells the user what the numbers in a row are.
        self.quantity = f"shards by state and level, then {', '.join(self._options)}"
        self.quantity += f" (schedule {schedules})"

    def score(self, plans: IntArray) -> Scores:
        """Return each row's objective in seconds and its feasibility; NaN for a malformed row."""
        vectors = self._tables.vectors  # Numbers all valid vectors of one degree per level.
        degrees, options = self._split(plans)
        p, q, g, o = degrees.swapaxes(0, 1)  # Each has the shape (plans, levels).

        remainders = [p % q, g % p, o % g, vectors.fanout % o]  # (4, plans, levels)
        is_divisible = ~np.any(remainders, axis=(0, 2))

        # `keep` needs sharded parameters (some p > 1) without a secondary copy (q = p).
        may_keep = (p > 1).any(axis=1) & (p == q).all(axis=1)
        has_valid_keep = may_keep | (options[:, _KEEP_COLUMN] == 0)
        well_formed = np.flatnonzero(is_divisible & has_valid_keep)

        # The cost tables take many degrees at once, but only one setting of the options.
        _, first_of_group, group_of = np.unique(
            options[well_formed], axis=0, return_index=True, return_inverse=True
        )
        seconds = np.full(len(plans), np.nan)
        feasible = np.zeros(len(plans), dtype=bool)
        for group, first_row in enumerate(well_formed[first_of_group]):
            rows = well_formed[group_of == group]
            example = self.plan(plans[first_row])
            schedule = self._view.schedules[example.schedule]

            # A batch describes each plan by the numbers of its four vectors.
            batch = batch_of(vectors, *(vectors.indices(state[rows]) for state in (p, q, g, o)))
            durations = self._tables.durations(batch, example.sharding.keep, example.sharding.bits)
            seconds[rows] = costs.objective_time(self._view, schedule, durations)
            feasible[rows] = self._is_feasible(batch, degrees[rows], example)
        return Scores(seconds, feasible)

    def meets(self, rule: Rule, plans: IntArray) -> BoolArray:
        """Check the shard counts; `score` has applied the rules on memory, as a lower limit."""
        if rule.quantity is PEAK_MEMORY:
            return np.ones(len(plans), dtype=bool)
        degrees, _ = self._split(plans)
        return rule.is_met(degrees.prod(axis=2, dtype=float))

    def _is_feasible(self, batch: PlanBatch, degrees: IntArray, example: UniformPlan) -> BoolArray:
        """Return which plans some allowed framework runs within the memory limit.

        `batch` and `degrees`, of shape (plans, states, levels), describe the same plans. They all
        have the options of `example`.
        """
        view = self._view
        keep = example.sharding.keep
        schedule = view.schedules[example.schedule]

        # Bytes per device.
        shards = list(degrees.prod(axis=2).T)  # For each state, the total shards of each plan.
        used = costs.state_bytes(view, shards, keep) + costs.buffer_bytes(view, shards, keep)
        limit = np.inf if view.memory is None else view.memory * (1 + TIE_RTOL)
        headroom = limit - used - schedule.activations - view.reserved_memory

        # is_active[collective][plan] says whether the collective involves more than one device.
        is_active = active_collectives(self._tables.vectors, batch, keep)

        # A family is the set of plans that one framework runs with one choice of bit widths.
        feasible = np.zeros(len(batch), dtype=bool)
        for family in self._families:
            rows = family.allowed_rows(batch, keep)
            rows = rows[~feasible[rows]]

            # A bit width that the family lacks is harmless only if that collective never runs.
            for name, bits in example.sharding.bits:
                if bits not in family.costs.view.bits(name):
                    rows = rows[~is_active[name][rows]]

            if view.counts_framework_memory:
                # The framework's own buffers must fit too. They are computed once per distinct
                # sharding, of which a framework runs few, however large the batch is.
                distinct, position = np.unique(degrees[rows], axis=0, return_inverse=True)
                overhead = uniform_overheads(
                    family.costs.view, family.framework, distinct, keep, schedule
                )
                rows = rows[overhead[position] <= headroom[rows]]
            else:
                rows = rows[headroom[rows] >= 0]
            feasible[rows] = True

        # Unless the instance allows a secondary copy, its degrees must be those of the parameters.
        is_copy_allowed = view.secondary | (batch.secondary == batch.parameters)
        return np.asarray(feasible & is_copy_allowed)

    def plan(self, array: IntArray) -> UniformPlan:
        """Return the uniform plan of one row."""
        (degrees,), (options,) = self._split(array[None])
        keep, schedule, *widths = options.tolist()

        bits = {name: self._view.bits(name)[0] for name in COLLECTIVES}
        bits.update(zip(self._quantised, widths, strict=True))
        sharding = dict(zip(STATES, degrees.tolist(), strict=True), keep=bool(keep), bits=bits)
        return UniformPlan.model_validate({"sharding": sharding, "schedule": schedule})

    def array(self, plan: ShardingPlan) -> IntArray:
        """Return the row of a plan that shards all layers alike."""
        shares = shares_of(self._view, plan)  # Groups of layers, each with its sharding.
        if len({share.sharding for share in shares}) != 1:
            raise CapabilityError("an array gives all layers one sharding; use `evaluate`")

        sharding = shares[0].sharding
        degrees = [degree for state in STATES for degree in getattr(sharding, state)]
        widths = [getattr(sharding.bits, name) for name in self._quantised]
        row = np.array([*degrees, sharding.keep, plan.schedule, *widths])

        # The plan matches the instance only if the row converts back into the same plan.
        has_length = len(row) == len(self.axes["choice"])
        if not has_length or set(shares_of(self._view, self.plan(row))) != set(shares):
            raise CapabilityError("the plan has other levels, layers or bits than the instance")
        return row

    def _split(self, plans: IntArray) -> tuple[IntArray, IntArray]:
        """Return the degrees as `[plan, state, level]`, and the options as `[plan, option]`."""
        degrees, options = np.hsplit(plans, [-len(self._options)])
        if not degrees.all():
            raise refuse("array-type", "a sharding degree is 0", "Write 1 to replicate.", "plans")

        for (name, allowed), column in zip(self._options.items(), options.T, strict=True):
            wrong = np.setdiff1d(column, allowed)
            if len(wrong):
                fix = f"Use one of {list(allowed)}."
                raise refuse("array-type", f"`{name}` is {wrong[0]}", fix, "plans")
        return degrees.reshape(len(plans), len(STATES), -1), options
