"""Random moves on many arrangements of a grid at once, for simulated annealing.

Rows of the grid are pipeline stages, and columns are data-parallel pipelines. An *arrangement*
lists the device at each grid position, row after row, and then the spare devices. Each *walk* of
the annealing has one arrangement, and together they form an array `[walk, position]`.
"""

from collections.abc import Callable
from functools import partial

import numpy as np

from planner.models.base.arrays import IntArray

_Move = Callable[[IntArray, np.random.Generator], IntArray]
"""Returns a random neighbour of each arrangement."""


class RandomMoves:
    """The moves of the annealing, each of which is drawn independently for every walk.

    A move is a permutation: position i takes the device from position `source[walk, i]`. Random
    values have the shape `[walk, 1]`, so that they broadcast over the positions.
    """

    def __init__(self, stages: int, width: int, devices: int) -> None:
        self.stages = stages
        self.width = width
        self.size = stages * width
        self.positions = np.arange(devices)
        self.row, self.column = np.divmod(self.positions, width)
        """The place of each position. Spare devices are in rows below the grid."""

    def cycle(self) -> tuple[_Move, ...]:
        """Return the moves that successive steps take in turn."""
        return (
            partial(self.reverse_rows, in_one_column=False),
            self.swap_devices,
            self.swap_pipeline_ends,
            self.swap_devices,
            partial(self.reverse_rows, in_one_column=True),
            self.swap_devices,
            self.swap_pipeline_ends,
            self.swap_devices,
        )

    def swap_devices(self, arrangements: IntArray, rng: np.random.Generator) -> IntArray:
        """Swap a device of the grid with any device, which may be a spare one."""
        # Every move begins by drawing two grid positions; this one uses only the first.
        in_grid, _ = rng.integers(self.size, size=(2, len(arrangements), 1))
        anywhere = rng.integers(len(self.positions), size=in_grid.shape)

        source = np.where(self.positions == anywhere, in_grid, self.positions)
        source = np.where(self.positions == in_grid, anywhere, source)
        return np.take_along_axis(arrangements, source, 1)

    def swap_pipeline_ends(self, arrangements: IntArray, rng: np.random.Generator) -> IntArray:
        """Swap two columns a and b, from some row down to the last."""
        first, second = rng.integers(self.size, size=(2, len(arrangements), 1))
        top_row, column_a = np.divmod(np.minimum(first, second), self.width)
        column_b = np.maximum(first, second) % self.width

        in_columns = (self.column == column_a) | (self.column == column_b)
        is_moved = (top_row <= self.row) & (self.row < self.stages) & in_columns
        opposite_column = column_a + column_b - self.column  # This maps a to b, and b to a.
        source = np.where(is_moved, self.row * self.width + opposite_column, self.positions)
        return np.take_along_axis(arrangements, source, 1)

    def reverse_rows(
        self, arrangements: IntArray, rng: np.random.Generator, *, in_one_column: bool
    ) -> IntArray:
        """Reverse a range of rows, either in one column or in all."""
        first, second = rng.integers(self.size, size=(2, len(arrangements), 1))
        top_row, chosen_column = np.divmod(np.minimum(first, second), self.width)
        bottom_row = np.maximum(first, second) // self.width

        is_moved = (top_row <= self.row) & (self.row <= bottom_row)
        if in_one_column:
            is_moved &= self.column == chosen_column
        mirrored_row = top_row + bottom_row - self.row
        source = np.where(is_moved, mirrored_row * self.width + self.column, self.positions)
        return np.take_along_axis(arrangements, source, 1)
