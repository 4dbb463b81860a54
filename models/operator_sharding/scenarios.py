"""Scenarios for studies: other shapes of the device mesh."""

from collections.abc import Iterator
from typing import Any

from planner.models.operator_sharding.instance import OperatorSharding

_MAX_DIMENSION_SIZE = 65_536
"""The largest `size` that the input accepts."""


def mesh_shapes(
    instance: OperatorSharding, *, largest: int = 0
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Deal the devices of the last two mesh dimensions in every other way; links stay as they are.

    `largest` is the most devices along the last dimension, such as those of an NVLink domain; 0
    for any number. A mesh of one dimension has no other shape.
    """
    sizes = [dimension.size for dimension in instance.topology.dimensions]
    if len(sizes) < 2:
        return

    *leading_sizes, outer_size, inner_size = sizes
    devices = outer_size * inner_size
    last = len(sizes) - 1
    for inner in range(1, min(largest or devices, devices, _MAX_DIMENSION_SIZE) + 1):
        if devices % inner or inner == inner_size:
            continue
        outer = devices // inner
        changes = {
            f"topology.dimensions[{last - 1}].size": outer,
            f"topology.dimensions[{last}].size": inner,
        }
        yield " x ".join(map(str, [*leading_sizes, outer, inner])), changes
