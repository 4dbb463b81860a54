"""The branch-and-bound tree over shardings, and the part of it that proves a bound.

A plan gives each variable a value; a `Point` is a plan with its time and memory. A node covers a
*region* of plans, which is described by banned values, limits on the largest working set, and
quotas on how many variables may take certain values. A *split* divides a region in two.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from planner.models.operator_sharding.certificate import (
    Case,
    Leaf,
    Split,
)
from planner.models.operator_sharding.tables.costs import Costs, Point
from planner.models.operator_sharding.tables.factors import Region


@dataclass(eq=False)
class TreeNode:
    """A node of the branch-and-bound tree."""

    region: Region
    bound: float
    leaf: Leaf
    """The multipliers that prove `bound`."""
    points: list[Point]
    """The known plans of the region, from which its multipliers are computed."""
    split: Split | None = None
    """How to divide the region; `None` until the node is bounded, or if it needs no split."""
    children: list["TreeNode"] = field(default_factory=list)

    def branch(self, costs: Costs) -> list["TreeNode"]:
        """Create and return the two children, which inherit the bound and the plans they allow."""
        assert self.split is not None
        for region in self.region.halves(self.split, costs):
            points = [point for point in self.points if _is_allowed(point, region)]
            self.children.append(TreeNode(region, self.bound, self.leaf, points))
        return self.children

    def proof(self, bound: float) -> Iterator[Case]:
        """Yield the smallest subtree that proves `bound`, in preorder."""
        stack = [self]
        while stack:
            node = stack.pop()
            if node.split is None or not node.children or node.bound >= bound:
                yield node.leaf
            else:
                yield node.split
                stack += reversed(node.children)


def _is_allowed(point: Point, region: Region) -> bool:
    """Return whether a plan respects a region's cap on the working set and its banned values."""
    return point.working <= region.cap and region.banned.isdisjoint(enumerate(point.values))
