"""The lower bound that a branch-and-bound tree proves on the step time.

The step time and the memory of a plan are sums of tables over variables, one for the sharding of
each operator and parameter. Memory consists of *resident* bytes and the largest *working set* of an
operator. Each node of the tree, a `Case`, stands for a *region* of plans, which an inner node
halves. A `CountSplit` does so by *quotas*, which limit how many variables take certain values.

A leaf relaxes the memory limit with a Lagrange multiplier, its `price`, and the quotas on its path
with multipliers called `tolls`. Variable elimination then minimises the relaxed cost.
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


class ShapeError(ValueError):
    """The certificate does not fit the instance."""


class ReplayedLeaf(NamedTuple):
    """A leaf of the tree, with the recomputed quantities that its bound needs."""

    price: float | None
    """Seconds per byte; `None` if the leaf claims that none of its plans fits in memory."""
    minimum: float
    """The minimum of seconds + price x resident bytes + tolls, or of the bytes without a price.
    It is infinite if the region has no plan."""
    min_working: float
    """A lower bound on the bytes of the largest working set."""
    max_tolls: float
    """The most seconds of tolls that a plan within the quotas pays."""


def bound_of_tree(instance: OperatorSharding, certificate: Eliminated) -> tuple[float, float]:
    """Return the smallest bound of the leaves, rounded down, and the most that may be claimed.

    A plan that fits has resident bytes <= capacity - min_working. So in a leaf,

        seconds >= minimum - price x (capacity - min_working) - max_tolls.
    """
    capacity = instance.view.capacity

    # The number of floating-point operations determines how far a minimum is rounded down.
    operations = 64 + 2 * len(instance.costs.terms)
    for case in certificate.cases:
        if isinstance(case, CountSplit):
            operations += len(case.variables)

    bound = max_claim = math.inf
    for leaf in replay_leaves(instance, certificate):
        # Skip a region that has no plan, or none that fits in memory.
        if math.isinf(leaf.minimum):
            continue
        if leaf.price is None and leaf.minimum + leaf.min_working > capacity:
            continue

        # A leaf that wrongly claims that no plan fits proves only a bound of zero.
        minimum = 0.0 if leaf.price is None else leaf.minimum
        credit = leaf.max_tolls
        if leaf.price:
            credit += leaf.price * (capacity - leaf.min_working)
        bound = min(bound, max(0.0, lower(minimum, operations) - credit))
        max_claim = min(max_claim, max(0.0, minimum * (1 + COMBINATORIAL) - credit))
    return bound, max_claim


def replay_leaves(instance: OperatorSharding, certificate: Eliminated) -> list[ReplayedLeaf]:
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
    leaves = []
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
        tolled_quotas = zip(case.tolls, region.quotas, strict=False)
        tolls = math.fsum(toll * quota.most for toll, quota in tolled_quotas)
        leaves.append(ReplayedLeaf(case.price, minimum, min_working, upper(tolls, operations=4)))

    if stack:
        raise ShapeError("the tree does not cover all plans")
    return leaves


def _is_well_formed(case: Case, region: Region, costs: Costs) -> bool:
    """Return whether a node of the tree refers only to variables, values and quotas that exist."""
    if isinstance(case, Leaf):
        if case.price is None:
            return not case.tolls
        return len(case.tolls) <= len(region.quotas)

    if isinstance(case, CountSplit):
        if case.most >= len(case.variables) or max(case.variables) >= len(costs.variables):
            return False
        # The counted variables must all have the same number of values.
        size, *other_sizes = {len(costs.variables[variable].domain) for variable in case.variables}
        return not other_sizes and all(value < size for value in case.values)

    if isinstance(case, ValueSplit):
        return case.variable < len(costs.variables)
    return True
