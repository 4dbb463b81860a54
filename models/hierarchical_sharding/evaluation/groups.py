"""Process groups of a sharding, as a group label for every rank.

A rank is a mixed-radix number with one digit per level, innermost first. Ranks are in the same
group if they agree on the parts of their digits that the group does not span. N is the number of
devices and L the number of levels.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.hierarchical_sharding.hierarchy.divisors import Vector
from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays
from planner.models.hierarchical_sharding.view import Layers

_MAX_KEY = 2**40
"""Keys stay below this, so that products of columns never overflow."""
_MAX_SPARSITY = 8
"""Ratio of key range to key count above which keys are sorted instead of tabulated."""


@dataclass(frozen=True, slots=True)
class RankCoordinates:
    """The digits of every rank, split into a data-parallel and an expert-parallel coordinate."""

    child: IntArray
    """Child unit by device and level, shape (N, L)."""
    shared: IntArray
    """Index among the children that hold the same experts, shape (N, L)."""
    expert: IntArray
    """Index among the children that hold different experts, shape (N, L)."""


def rank_coordinates(machine: MachineArrays, layer: Layers) -> RankCoordinates:
    """Return the coordinates of all ranks for a layer class."""
    rank = np.arange(machine.devices)
    child = rank[:, None] // machine.unit_devices % np.array(machine.fanout)
    experts = np.array(layer.experts)
    return RankCoordinates(child, child // experts, child % experts)


def group_labels(coordinates: RankCoordinates, lower: Vector, upper: Vector) -> IntArray:
    """Return each rank's group in a collective between the degree vectors `lower` and `upper`.

    Members lie in the same shard group of `upper`, and hold the same shard of `lower`. With `lower`
    all ones, these are the shard groups of `upper`.
    """
    blocks = [position // size for position, size in zip(coordinates.shared.T, upper, strict=True)]
    within = [
        position % size
        for position, size in zip(coordinates.shared.T, lower, strict=True)
        if size > 1
    ]
    return label_rows(np.array([*blocks, *within, *coordinates.expert.T]).T)


def label_rows(table: IntArray) -> IntArray:
    """Return labels 0, 1, ... for the distinct rows of a table of small non-negative integers."""
    keys, count = np.zeros(len(table), dtype=np.int64), 1
    for column in table.T:
        values = int(column.max()) + 1
        if values == 1:
            continue
        if count * values > _MAX_KEY:
            keys, count = _compact(keys, count)
        keys = keys * values + column
        count *= values
    return _compact(keys, count)[0]


def _compact(keys: IntArray, count: int) -> tuple[IntArray, int]:
    """Return keys below `count` renumbered in order without gaps, and how many there are."""
    if count > _MAX_SPARSITY * len(keys):
        values, position = np.unique(keys, return_inverse=True)
        return position, len(values)
    used = np.zeros(count, dtype=bool)
    used[keys] = True
    number = np.cumsum(used) - 1
    return number[keys], int(number[-1]) + 1


def by_first_device(label: IntArray) -> IntArray:
    """Label each group by its lowest rank, so that equal partitions are equal arrays."""
    first = np.full(int(label.max()) + 1, len(label))
    np.minimum.at(first, label, np.arange(len(label)))
    named: IntArray = first[label]
    return named


def rank_lists(label: IntArray) -> IntArray:
    """Return the devices of each group, one group per row, in device order.

    Raises `ValueError` where groups differ in size.
    """
    order = np.argsort(label, kind="stable")
    sizes = np.bincount(label)
    if (sizes != sizes[0]).any():
        raise ValueError("the groups differ in size")
    return order.reshape(len(sizes), int(sizes[0]))
