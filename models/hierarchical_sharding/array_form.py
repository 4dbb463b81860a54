"""Uniform sharding plans as rows of integers, evaluated with the cost tables of `costs/`."""

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.hierarchical_sharding.costs import tables as costs
from planner.models.hierarchical_sharding.costs.families import plan_families
from planner.models.hierarchical_sharding.costs.uniform import NO_UNIFORM, has_uniform_plans
from planner.models.hierarchical_sharding.evaluate import shares_of
from planner.models.hierarchical_sharding.frameworks.overhead import uniform_overheads
from planner.models.hierarchical_sharding.frameworks.rules import active_collectives
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, batch_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE

STATES = ("parameters", "secondary", "gradients", "optimizer")


class ShardingDegrees(ArrayForm):
    """The degree of each state at each level, then `keep`, the schedule and optional bit widths."""

    is_integer = True

    def __init__(self, instance: HierarchicalSharding) -> None:
        self._view = view = instance.view
        if not has_uniform_plans(view):
            raise CapabilityError(f"an array gives all layers one sharding, but {NO_UNIFORM}")
        self._tables, self._families = costs.CostTables(view), plan_families(view)
        self._quantised = [name for name in COLLECTIVES if len(view.bits(name)) > 1]
        self._options = {"keep": (0, 1), "schedule": tuple(range(len(view.schedules)))}
        self._options |= {f"bits.{name}": view.bits(name) for name in self._quantised}
        degrees = [f"{state}.{level}" for state in STATES for level in view.machine.names]
        self.axes = {"choice": [*degrees, *self._options]}
        self.work_size = len(COLLECTIVES) * len(degrees)
        schedules = "; ".join(f"{index}: {each.name}" for index, each in enumerate(view.schedules))
        self.quantity = f"shards by state and level, then {', '.join(self._options)}"
        self.quantity += f" (schedule {schedules})"

    def score(self, plans: IntArray) -> Scores:
        """Evaluate the plans in batches that differ only in their degrees."""
        vectors, (degrees, options) = self._tables.vectors, self._split(plans)
        p, q, g, o = degrees.swapaxes(0, 1)
        is_chain = ~np.any([p % q, g % p, o % g, vectors.fanout % o], axis=(0, 2))
        may_keep = (p > 1).any(axis=1) & (p == q).all(axis=1)
        valid = np.flatnonzero(is_chain & (may_keep | (options[:, 0] == 0)))
        value, feasible = np.full(len(plans), np.nan), np.zeros(len(plans), dtype=bool)
        _, first, group = np.unique(options[valid], axis=0, return_index=True, return_inverse=True)
        for index, row in enumerate(valid[first]):
            rows, shared = valid[group == index], self.plan(plans[row])
            batch = batch_of(vectors, *(vectors.indices(state[rows]) for state in (p, q, g, o)))
            durations = self._tables.durations(batch, shared.sharding.keep, shared.sharding.bits)
            schedule = self._view.schedules[shared.schedule]
            value[rows] = costs.objective_time(self._view, schedule, durations)
            feasible[rows] = self._is_feasible(batch, degrees[rows], shared)
        return Scores(value, feasible)

    def _is_feasible(self, batch: PlanBatch, degrees: IntArray, shared: UniformPlan) -> BoolArray:
        """Return which degrees some framework runs within memory, with the options of `shared`."""
        view, keep = self._view, shared.sharding.keep
        activations = view.schedules[shared.schedule].activations
        shards = list(degrees.prod(axis=2).T)
        used = costs.state_bytes(view, shards, keep) + costs.buffer_bytes(view, shards, keep)
        limit = np.inf if view.memory is None else view.memory * (1 + TIE)
        free = limit - used - activations - view.reserve
        active = active_collectives(self._tables.vectors, batch, keep)
        feasible = np.zeros(len(batch), dtype=bool)
        for family in self._families:
            rows = family.allowed_rows(batch, keep)
            rows = rows[~feasible[rows] & ((free[rows] >= 0) | view.counts_frameworks)]
            for name, bits in shared.sharding.bits:
                if bits not in family.costs.view.bits(name):
                    rows = rows[~active[name][rows]]
            if view.counts_frameworks:
                # A framework runs few distinct shardings, however large the batch is.
                distinct, position = np.unique(degrees[rows], axis=0, return_inverse=True)
                extra = uniform_overheads(view, family.framework, distinct, keep, activations)
                rows = rows[extra[position] <= free[rows]]
            feasible[rows] = True
        return np.asarray(feasible & (view.secondary | (batch.secondary == batch.parameters)))

    def plan(self, array: IntArray) -> UniformPlan:
        """Return the uniform plan of one row."""
        degrees, (keep, schedule, *widths) = (x[0].tolist() for x in self._split(array[None]))
        bits = {name: self._view.bits(name)[0] for name in COLLECTIVES}
        bits.update(zip(self._quantised, widths, strict=True))
        sharding = dict(zip(STATES, degrees, strict=True), keep=bool(keep), bits=bits)
        return UniformPlan.model_validate({"sharding": sharding, "schedule": schedule})

    def array(self, plan: ShardingPlan) -> IntArray:
        """Return the row of a plan that shards all layers alike."""
        shares = shares_of(self._view, plan)
        if len({share.sharding for share in shares}) != 1:
            raise CapabilityError("an array gives all layers one sharding; use `evaluate`")
        sharding = shares[0].sharding
        degrees = [degree for state in STATES for degree in getattr(sharding, state)]
        widths = [getattr(sharding.bits, name) for name in self._quantised]
        row = np.array([*degrees, sharding.keep, plan.schedule, *widths])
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
            if len(wrong := np.setdiff1d(column, allowed)):
                fix = f"Use one of {list(allowed)}."
                raise refuse("array-type", f"`{name}` is {wrong[0]}", fix, "plans")
        return degrees.reshape(len(plans), len(STATES), -1), options
