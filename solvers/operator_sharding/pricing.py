"""Branch and bound with Lagrangian relaxation of the memory limit, on top of variable elimination.

A plan's memory is its *resident* bytes (parameters, states and saved tensors) plus its largest
*working set*. Variable elimination cannot enforce a limit on that, but for any *price* per byte it
finds the minimum of

    seconds + price x (resident - limit on resident bytes),

which is a lower bound. Without a memory limit, one elimination at the price 0 is exact.

The best price comes from column generation (Handler and Zang 1980): the fastest *mix*, a convex
combination of the known plans that fits on average, gives a price, and elimination at that price
gives a new plan. If a gap remains, the *region* of plans is split in one of three ways:

- by the size of the largest working set, which the price does not account for;
- by a *quota* on how many identical layers take a small sharding. A quota is relaxed like the
  memory limit, and its multiplier is called a *toll*;
- by the value of a single variable.
"""

import heapq
import itertools
import math
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.operator_sharding.certificate import (
    EliminationCertificate,
    Leaf,
    NoPlanCertificate,
    Split,
    WorkingSplit,
)
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.tables.costs import Point
from planner.models.operator_sharding.tables.factors import Region
from planner.solvers.contract import Answer, Budget, Run, StopReason
from planner.solvers.operator_sharding import baselines, branching
from planner.solvers.operator_sharding.elimination import Elimination, elimination_of
from planner.solvers.operator_sharding.least_memory import NoFit, minimise_memory
from planner.solvers.operator_sharding.mixing import (
    Mix,
    WeightedPlan,
    excess,
    mix_within_memory,
    mix_within_quotas,
)
from planner.solvers.operator_sharding.search_tree import TreeNode
from planner.solvers.operator_sharding.splicing import fill, rounded, splice

# Work is counted in estimated seconds, not by the clock, so every machine returns the same plan.
GOOD_GAP = 2e-3
WORK_WITH_GOOD_GAP = 1.0
"""The search ends after this much work if it is within `GOOD_GAP` and no gap was requested."""
WORK_WITHOUT_TIME_LIMIT = 25.0
MASTER_LP_WORK = 5e-3
"""The work of one linear program that finds the fastest mix within quotas."""
_WORK_PER_ENTRY = 2e-9
_WORK_PER_VARIABLE = 5e-5
_SLOW_PASS_SECONDS = 0.2
"""After a longer elimination, the last digits of the price are not worth another one."""
_INTERRUPTIBLE_PASS_SECONDS = 0.5
"""A longer elimination may be interrupted, so a plan is needed before it."""

EXACT_GAP = 1e-12
"""A relative gap that is only rounding error."""
CLOSED_GAP = 1e-6
"""Up to this relative gap, the answer does not mention that the search stopped early."""


def pass_seconds(elimination: Elimination) -> float:
    """Estimate the seconds of one elimination, from its table entries and its variables."""
    variables = len(elimination.costs.variables)
    return _WORK_PER_ENTRY * elimination.work + _WORK_PER_VARIABLE * variables


class Relaxation(NamedTuple):
    """Costs that are small enough to eliminate."""

    elimination: Elimination
    max_readers: int | None
    """Only this many readers of a tensor are costed jointly; `None` if the costs are exact."""


def tightest_relaxation(instance: OperatorSharding) -> Relaxation | None:
    """Return the exact costs if possible, or else a relaxation; `None` if all are too large."""
    if elimination_of(instance).is_narrow:
        return Relaxation(elimination_of(instance), None)
    for max_readers in (2, 1):
        elimination = Elimination(instance.costs.relaxed(max_readers))
        if elimination.is_narrow:
            return Relaxation(elimination, max_readers)
    return None


def solve(instance: OperatorSharding, run: Run) -> Answer:
    """Return the best plan found with its bound, or the proof that there is none."""
    search = _Search(instance, run)
    try:
        infeasibility = search.find_initial_plans()
        if infeasibility is not None:
            return Answer(infeasible=True, certificate=infeasibility)
        search.branch_and_bound()
    except StoppedError:
        pass  # The best plan and the bound so far remain valid.
    return search.answer()


def _lagrangian_bound(cheapest: Point, mix: Mix, region: Region, resident_limit: float) -> float:
    """Return the bound that the region's cheapest plan at the mix's multipliers proves."""
    bound = cheapest.seconds
    if mix.price:
        bound += mix.price * (cheapest.resident - resident_limit)
    tolled_quotas = zip(mix.tolls, region.quotas, strict=True)
    return bound + sum(toll * excess(cheapest, quota) for toll, quota in tolled_quotas)


class _Search:
    """The tree and the best plan that fits. A `Point` is a plan with its time and memory."""

    def __init__(self, instance: OperatorSharding, run: Run) -> None:
        self.instance = instance
        self.run = run
        self.capacity = instance.view.capacity

        relaxation = tightest_relaxation(instance)
        assert relaxation is not None
        self.elimination = relaxation.elimination
        self.max_readers = relaxation.max_readers
        self.costs = self.elimination.costs

        self.root = TreeNode(Region(), bound=0.0, leaf=Leaf(price=0.0), points=[])
        self.leaves = {self.root}
        self.best_plan: Point | None = None
        self.work_spent = 0.0
        self.stopped_by: StopReason | None = None

    def find_initial_plans(self) -> NoPlanCertificate | None:
        """Find the fastest plan and a plan that fits, or return a proof that none fits."""
        is_slow = pass_seconds(self.elimination) > _INTERRUPTIBLE_PASS_SECONDS
        if is_slow or self.run.budget.time_limit is not None:
            self._keep_if_best(baselines.layout("fully_sharded", self.instance))

        fastest = self._eliminate(self.root, price=0.0)
        if fastest is None:  # No plan exists, even without the memory limit.
            return NoFit(caps=[], smallest=None).certificate(
                self.elimination.order, self.max_readers
            )
        self.root.bound = fastest.seconds

        # If no plan fits so far, minimise the memory. `_least_resident` records the plans found.
        if self.best_plan is None:
            no_fit = minimise_memory(self._least_resident, self.costs.working_sizes, self.capacity)
            if no_fit is not None:
                return no_fit.certificate(self.elimination.order, self.max_readers)

        # Try the standard layouts, unless the best plan is already optimal.
        for name in baselines.NAMES:
            if self._is_within_gap(fastest.seconds, EXACT_GAP):
                break
            self._check_deadline()
            if baselines.refuses(name, self.instance) is None:
                self._keep_if_best(baselines.layout(name, self.instance))
        return None

    def _least_resident(self, cap: float) -> Point | None:
        """Find and record the plan with the fewest resident bytes and no working set over `cap`."""
        # The copy shares the root's list of plans.
        return self._eliminate(replace(self.root, region=Region(cap=cap)), price=None)

    def branch_and_bound(self) -> None:
        """Work on the node with the lowest bound until the gap is closed or the work is spent."""
        tie_breaker = itertools.count(1)
        queue = [(self.root.bound, 0, self.root)]
        while queue:
            bound, _, node = heapq.heappop(queue)
            if self._is_done(bound):
                return
            objective = None if self.best_plan is None else self.best_plan.seconds
            self.run.report("pricing", objective=objective, bound=bound)

            # The first visit raises a node's bound and chooses its split. The split is made only
            # if the node comes up again with that higher bound.
            is_first_visit = node.split is None
            if is_first_visit:
                node.split = self._bound_node(node)
                if node.split is not None:
                    heapq.heappush(queue, (node.bound, next(tie_breaker), node))
                continue

            self.leaves.remove(node)
            for child in node.branch(self.costs):
                self.leaves.add(child)
                heapq.heappush(queue, (child.bound, next(tie_breaker), child))

    def _is_within_gap(self, bound: float, gap: float) -> bool:
        """Return whether the best plan is within a relative `gap` of `bound`."""
        return self.best_plan is not None and self.best_plan.seconds <= bound * (1 + gap)

    def _is_share_of_gap(self, node: TreeNode, gain: float, *, one_in: int) -> bool:
        """Return whether `gain` is at least 1 / `one_in` of the node's gap to the best plan."""
        return self._is_within_gap(node.bound + one_in * gain, 0.0)

    def _is_done(self, bound: float) -> bool:
        """Return whether the requested gap is reached, or the work is spent."""
        # Aim slightly below the requested gap, because verification rounds the bound down.
        if self._is_within_gap(bound, max(0.99 * self.run.budget.gap, EXACT_GAP)):
            self.stopped_by = None if self._is_within_gap(bound, CLOSED_GAP) else "gap"
            return True

        # The root is always bounded, whatever that costs.
        is_root_bounded = self.root.split is not None
        return is_root_bounded and self._is_work_spent(bound)

    def _is_work_spent(self, bound: float) -> bool:
        budget = self.run.budget
        has_default_gap = budget.gap == Budget().gap
        if has_default_gap and self._is_within_gap(bound, GOOD_GAP):
            return self.work_spent > WORK_WITH_GOOD_GAP
        return budget.time_limit is None and self.work_spent > WORK_WITHOUT_TIME_LIMIT

    def _bound_node(self, node: TreeNode) -> Split | None:
        """Raise a node's bound by column generation, and return a split if it needs one."""
        # No plan of the region has a smaller working set.
        min_working = node.region.min_working(self.costs)
        resident_limit = self.capacity - min_working

        if not self._find_fitting_plan(node, resident_limit, min_working):
            node.bound = math.inf
            node.leaf = Leaf(price=None)  # This marks the node as infeasible in the proof.
            return None

        mix = self._generate_columns(node, resident_limit)
        if mix is None or not mix.plans:
            return None
        self._round_mix(node, mix)
        return self._choose_split(node, mix, min_working)

    def _find_fitting_plan(self, node: TreeNode, resident_limit: float, min_working: float) -> bool:
        """Give the node a plan within the limit, which a mix needs; return whether one exists."""
        if any(point.resident <= resident_limit for point in node.points):
            return True
        if not math.isfinite(min_working):  # The region is empty.
            return False
        smallest = self._eliminate(node, price=None)
        if smallest is None:
            return False
        return smallest.resident <= resident_limit

    def _choose_split(self, node: TreeNode, mix: Mix, min_working: float) -> Split | None:
        """Return a split on the working set if that is promising, or else one on variables."""
        # The mix within a quota takes its cutoff from the best plan, so that plan must exist.
        variable_split = branching.split(self.costs, mix, allow_quotas=self.best_plan is not None)

        # The bound assumed a working set of `min_working`. A split on the working set can help
        # only if the mix needs more than that, and memory is binding.
        mix_working = max(plan.point.working for plan in mix.plans)
        is_binding = mix.price or any(plan.point.memory > self.capacity for plan in mix.plans)
        if mix_working <= min_working or not is_binding:
            return variable_split

        # A split that can close less than a fifth of the gap would only double the tree.
        expected_gain = mix.price * (mix_working - min_working)
        if variable_split and expected_gain:
            if not self._is_share_of_gap(node, expected_gain, one_in=5):
                return variable_split

        # Split at the next possible size below the mix's working set.
        sizes = self.costs.working_sizes
        return WorkingSplit(cap=float(sizes[sizes < mix_working][-1]))

    def _generate_columns(self, node: TreeNode, resident_limit: float) -> Mix | None:
        """Add plans until none improves the mix; `None` if the node needs no further work."""
        quotas = node.region.quotas
        precision = 1e-4 if pass_seconds(self.elimination) > _SLOW_PASS_SECONDS else 1e-10

        while True:
            # No multipliers can give a bound above the time of the mix.
            mix = self._fastest_mix(node, resident_limit)
            if mix is None or mix.seconds <= node.bound * (1 + precision):
                return mix

            # If the bound can rise by less than a quarter of the gap, a split is needed anyway.
            max_gain = mix.seconds - node.bound
            is_promising = self._is_share_of_gap(node, max_gain, one_in=4)
            if quotas and len(mix.plans) > 1 and not is_promising:
                return mix

            point = self._eliminate(node, mix.price, mix.tolls)
            assert point is not None
            bound = _lagrangian_bound(point, mix, node.region, resident_limit)
            if bound > node.bound:
                node.bound = bound
                node.leaf = Leaf(price=mix.price, tolls=mix.tolls)

            if self._is_within_gap(node.bound, EXACT_GAP):
                return None
            # The new plan is the last of the list. If it was known before, the mix is optimal.
            if point in node.points[:-1]:
                return mix

    def _fastest_mix(self, node: TreeNode, resident_limit: float) -> Mix | None:
        """Solve the master problem of column generation, over the node's known plans."""
        quotas = node.region.quotas
        if quotas and self.best_plan:
            self.work_spent += MASTER_LP_WORK
            cutoff = 1.01 * self.best_plan.seconds
            return mix_within_quotas(node.points, resident_limit, quotas, cutoff)
        return mix_within_memory(node.points, resident_limit)

    def _round_mix(self, node: TreeNode, mix: Mix) -> None:
        """Look for a good plan that fits, by combining the plans of a mix."""
        costs = self.instance.costs
        previous_best = self.best_plan
        plans = [WeightedPlan(share, self._exact(point)) for share, point in mix.plans]
        smallest = plans[0].point
        largest = plans[-1].point

        # Take the first layers from one plan, and the remaining layers from the other.
        for head, tail in ((smallest, largest), (largest, smallest)):
            self._check_deadline()
            self._keep_if_best(splice(costs, head, tail, self.capacity))

        # Spend free memory on the faster choices of the largest plan.
        for start in (smallest, rounded(costs, plans)):
            self._check_deadline()
            if start.memory <= self.capacity:
                self._keep_if_best(fill(costs, start, largest, self.capacity))

        # If that has improved the best plan, do the same with every faster plan that is known.
        if self.best_plan is previous_best:
            return
        for other in sorted(node.points, key=lambda point: point.resident):
            if self.best_plan and other.seconds < self.best_plan.seconds:
                self._check_deadline()
                self._keep_if_best(fill(costs, self.best_plan, other, self.capacity))

    def _eliminate(
        self, node: TreeNode, price: float | None, tolls: tuple[float, ...] = ()
    ) -> Point | None:
        """Find and record the node's cheapest plan; the price `None` minimises resident bytes."""
        values = self.elimination.solve(price, node.region, self._check_deadline, tolls)
        self.work_spent += pass_seconds(self.elimination)
        if values is None:
            return None

        point = self.costs.point(values)
        node.points.append(point)
        self._keep_if_best(self._exact(point))
        return point

    def _exact(self, point: Point) -> Point:
        """Return a plan with its exact costs, in case the search uses relaxed ones."""
        return point if self.max_readers is None else self.instance.costs.point(point.values)

    def _keep_if_best(self, point: Point | None) -> None:
        """Keep a plan if it fits and is the fastest so far. Ties go to fewer resident bytes."""
        if point is None or point.memory > self.capacity:
            return
        best = self.best_plan
        if best is None or (point.seconds, point.resident) < (best.seconds, best.resident):
            self.best_plan = point

    def _has_bound(self) -> bool:
        """Return whether the first elimination has finished, and given the root its plan."""
        return bool(self.root.points)

    def _check_deadline(self) -> None:
        """Raise `StoppedError` on request, or if the remaining time is needed for verification."""
        remaining = self.run.remaining()
        reason = self.run.stopping()

        # Verification repeats one elimination per leaf.
        reserve = 0.0
        if self._has_bound():
            reserve = 1.5 * len(self.leaves) * pass_seconds(self.elimination)
        if reason or (remaining is not None and remaining < reserve):
            self.stopped_by = reason or "time"
            raise StoppedError

    def answer(self) -> Answer:
        bound = min(node.bound for node in self.leaves)
        certificate = None
        if self._has_bound():
            certificate = EliminationCertificate(
                value=bound,
                order=np.array(self.elimination.order, np.int64),
                readers=self.max_readers,
                cases=tuple(self.root.proof(bound)),
            )

        notes: tuple[str, ...] = ()
        if self.stopped_by is None and not self._is_within_gap(bound, CLOSED_GAP):
            if self.max_readers:
                advice = "`milp` is exact."
            else:
                advice = "To continue, use `--gap 1e-7` with a time limit."
            notes = (f"The search ended before the gap was closed. {advice}",)

        return Answer(
            plan=None if self.best_plan is None else self.costs.plan(self.best_plan.values),
            objective=None if self.best_plan is None else self.best_plan.seconds,
            certificate=certificate,
            stopped_by=self.stopped_by,
            notes=notes,
        )
