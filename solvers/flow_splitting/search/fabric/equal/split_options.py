"""The ways in which flows can be split equally on two tiers.

Flows of one size between the same leaves form a *class*. An *option* is a class together with a
number k of subflows per flow, each of which takes a different working path.
"""

import itertools
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import rank_by
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses


class Path(NamedTuple):
    """A spine, and the parallel links (lanes) that lead up to it and down from it."""

    spine: int
    up_lane: int
    down_lane: int


@dataclass(frozen=True, eq=False)
class SplitOptions:
    """The options of all classes, sorted by class and then by number of subflows."""

    classes: FlowClasses
    paths: list[list[Path]]
    """The working paths of each class."""
    flow_class: IntArray
    """Class[option]."""
    subflows: IntArray
    """The number of subflows per flow, k[option]."""

    def as_list(self) -> list[tuple[int, int]]:
        """Return the class and k of each option."""
        return list(zip(self.flow_class.tolist(), self.subflows.tolist(), strict=True))

    def subflow_classes(self) -> FlowClasses:
        """Return a class per option, with the subflows that result if all its flows choose it."""
        classes = self.classes
        return FlowClasses(
            source=classes.source[self.flow_class],
            target=classes.target[self.flow_class],
            size=classes.size[self.flow_class] / self.subflows,
            count=classes.count[self.flow_class] * self.subflows,
            flow=np.zeros(0, dtype=np.int64),  # These classes only set the scale; no members.
        )


def split_options(classes: FlowClasses, fabric: Fabric) -> SplitOptions:
    """Return the options of each class: from one subflow per flow to one on every path."""
    paths_by_ends: dict[tuple[int, int], list[Path]] = {}
    paths = []
    for ends in zip(classes.source.tolist(), classes.target.tolist(), strict=True):
        if ends not in paths_by_ends:
            paths_by_ends[ends] = _working_paths(fabric, *ends)
        paths.append(paths_by_ends[ends])

    path_count = np.array([len(class_paths) for class_paths in paths], dtype=np.int64)
    flow_class = np.repeat(np.arange(len(classes)), path_count)

    # `rank_by` numbers the options of each class from 0, so k runs from 1 to its number of paths.
    return SplitOptions(classes, paths, flow_class, subflows=rank_by(flow_class) + 1)


def _working_paths(fabric: Fabric, source: int, target: int) -> list[Path]:
    paths = []
    for spine in range(fabric.spines):
        up_lanes = np.flatnonzero(fabric.up[source, spine]).tolist()
        down_lanes = np.flatnonzero(fabric.down[target, spine]).tolist()
        paths += [Path(spine, up, down) for up, down in itertools.product(up_lanes, down_lanes)]
    return paths
