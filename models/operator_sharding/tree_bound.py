"""The lower bound that a branch-and-bound tree proves on the step time.

A plan gives a value to each variable, the sharding of an operator or parameter. Each node of the
tree (a `Case`) stands for a `Region` of plans, which an inner node splits in two. A leaf either
bounds the step time in its region, or claims that no plan there fits in memory. Both kinds are
checked by repeating a minimisation over the region, by variable elimination.

A plan's memory is its *resident* bytes plus the largest *working set* of any one operator.
"""

import math
from typing import NamedTuple

from planner.models.base.rounding import COMBINATORIAL, lower, upper
from planner.models.operator_sharding.certificate import (
    Case,
    CountSplit,
    Eliminated,
    Leaf,
    ValueSplit,
)
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.tables.bucket_elimination import minimum_sum
from planner.models.operator_sharding.tables.costs import Costs
from planner.models.operator_sharding.tables.factors import MAX_STORED_ENTRIES, Factors, Region

_BASE_OPERATIONS = 64
_OPERATIONS_PER_TERM = 2
"""Allowances for rounding errors, in operations: a fixed one, and one for each cost table."""


class ShapeError(ValueError):
    """The certificate does not fit the instance."""


class MemoryLeaf(NamedTuple):
    """A replayed leaf which claims that no plan of its region fits in memory."""

    min_memory: float
    """A lower bound on the bytes of any plan; infinite if the region has no plan."""


class TimeLeaf(NamedTuple):
    """A replayed leaf that bounds the step time by Lagrangian relaxation.

    Besides the memory limit, it relaxes the region's *quotas*: each `CountSplit` above the leaf
    limits how many variables take certain values. Each such variable pays a *toll* instead.
    """

    price: float
    """The multiplier of the memory limit, in seconds per byte."""
    minimum: float
    """The fewest seconds of step time + price x resident bytes + tolls; infinite without a plan."""
    min_working: float
    """A lower bound on the bytes of the largest working set."""
    max_tolls: float
    """The most seconds of tolls that a plan within the quotas pays."""

    def max_penalty(self, capacity: float) -> float:
        """Return the most seconds that price and tolls add for a plan within all limits."""
        if not self.price:  # The capacity may be infinite, and zero times that is undefined.
            return self.max_tolls
        max_resident = capacity - self.min_working
        return self.max_tolls + self.price * max_resident


def bound_of_tree(instance: OperatorSharding, certificate: Eliminated) -> tuple[float, float]:
    """Return the smallest bound of the leaves twice: rounded down, and raised by a tolerance.

    The first is the proven bound. The second serves to check the value that the certificate
    states, which has rounding errors of its own.
    """
    capacity = instance.view.capacity
    operations = _rounded_operations(instance.costs, certificate)

    bound = max_claim = math.inf
    for leaf in replay_leaves(instance, certificate):
        if isinstance(leaf, MemoryLeaf):
            is_ruled_out = math.isinf(leaf.min_memory) or leaf.min_memory > capacity
            if not is_ruled_out:  # A plan may fit after all, and nothing bounds its step time.
                return 0.0, 0.0
        elif not math.isinf(leaf.minimum):
            penalty = leaf.max_penalty(capacity)
            bound = min(bound, max(0.0, lower(leaf.minimum, operations) - penalty))
            max_claim = min(max_claim, max(0.0, leaf.minimum * (1 + COMBINATORIAL) - penalty))
    return bound, max_claim


def _rounded_operations(costs: Costs, certificate: Eliminated) -> int:
    """Return for how many floating-point operations a leaf's minimum is rounded down."""
    toll_additions = sum(
        len(case.variables) for case in certificate.cases if isinstance(case, CountSplit)
    )
    return _BASE_OPERATIONS + _OPERATIONS_PER_TERM * len(costs.terms) + toll_additions


def replay_leaves(
    instance: OperatorSharding, certificate: Eliminated
) -> list[MemoryLeaf | TimeLeaf]:
    """Check that the tree covers all plans, and repeat the elimination of each leaf."""
    # The certificate may use a relaxation with smaller tables, in which the cost of a tensor
    # depends on at most `readers` of its consumers at once.
    costs = instance.costs.relaxed(certificate.readers)
    factors = Factors(costs)
    order = certificate.order.tolist()
    if sorted(order) != [variable for variable, size in enumerate(factors.sizes) if size > 1]:
        raise ShapeError("the order does not contain every variable exactly once")
    if max(map(factors.entries, factors.scopes)) > MAX_STORED_ENTRIES:
        raise ShapeError("a tensor has too many consumers for a joint table")

    # The tree is listed in preorder, so each of its nodes belongs to the region atop the stack.
    stack = [Region()]
    leaves: list[MemoryLeaf | TimeLeaf] = []
    for case in certificate.cases:
        if not stack or not _is_well_formed(case, stack[-1], costs):
            raise ShapeError(
                "a node of the tree belongs to no branch, or does not match its variables"
            )
        region = stack.pop()
        if not isinstance(case, Leaf):
            stack += reversed(region.halves(case, costs))
            continue

        min_working = region.min_working(costs)
        minimum = math.inf
        if math.isfinite(min_working):
            minimum = minimum_sum(factors, factors.priced(case.price, region, case.tolls), order)
        if case.price is None:
            leaves.append(MemoryLeaf(min_memory=minimum + min_working))
        else:
            max_tolls = _max_tolls(case, region)
            leaves.append(TimeLeaf(case.price, minimum, min_working, max_tolls=max_tolls))

    if stack:
        raise ShapeError("the tree does not cover all plans")
    return leaves


def _max_tolls(leaf: Leaf, region: Region) -> float:
    """Return the seconds of tolls, rounded up, of a plan that uses every quota in full."""
    # A leaf may omit the tolls of the last quotas, which are then zero.
    tolled_quotas = zip(leaf.tolls, region.quotas, strict=False)
    return upper(math.fsum(toll * quota.most for toll, quota in tolled_quotas), operations=4)


def _is_well_formed(case: Case, region: Region, costs: Costs) -> bool:
    """Return whether a node of the tree refers only to variables, values and quotas that exist."""
    if isinstance(case, Leaf):
        if case.price is None:
            return not case.tolls
        return len(case.tolls) <= len(region.quotas)

    if isinstance(case, CountSplit):
        if case.most >= len(case.variables) or max(case.variables) >= len(costs.variables):
            return False
        sizes = [len(costs.variables[variable].domain) for variable in case.variables]
        are_sizes_equal = min(sizes) == max(sizes)
        return are_sizes_equal and all(value < sizes[0] for value in case.values)

    if isinstance(case, ValueSplit):
        return case.variable < len(costs.variables)
    return True
