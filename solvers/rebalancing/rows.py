"""Linear limits on the replicas of a placement, which a local search keeps.

A *cell* is a layer, a GPU and an expert. A *row* limits a weighted sum of the replicas in some
cells. A *table* gives each cell one row, so rows that overlap are in different tables.
"""

from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray

_SIGNS = np.array([-1.0, -1.0, 1.0, 1.0])
"""A change takes the replicas out of two cells, and puts them into two."""
_SIGNS_OF_REPLACEMENT = np.array([-1.0, 0.0, 1.0, 0.0])
"""A replacement names its slot twice."""


class Rows(NamedTuple):
    """lower <= sum of factor x replicas <= upper. A row without limits takes the unused cells."""

    row: IntArray
    """[tables, L, G, E] row of each cell."""
    factor: FloatArray
    """[tables, L, G, E] weight of each cell in its row."""
    lower: FloatArray
    upper: FloatArray


class RowSums:
    """The sums of `rows` for the placement `slots` [L, G, c], which its owner changes in place."""

    def __init__(self, rows: Rows, slots: IntArray) -> None:
        self._rows = rows
        self._slots = slots
        self._row = rows.row.reshape(len(rows.row), -1)
        self._factor = rows.factor.reshape(self._row.shape)

        self._sums = np.zeros(len(rows.lower))
        layers = np.arange(slots.shape[0])[:, None, None]
        gpus = np.arange(slots.shape[1])[:, None]
        self._add(self._cells(layers, gpus, slots), 1.0)

    def book(self, layers: IntArray, slots: IntArray, experts: IntArray) -> None:
        """Record changes on distinct GPUs that are about to put `experts` into `slots` [n, 2]."""
        self._add(*self._changed_cells(layers, slots, experts))

    def book_layers(self, layers: IntArray, new: IntArray) -> None:
        """Record that distinct `layers` are about to become `new` [n, G, c]."""
        old = self._slots[layers]
        index, gpus, _ = changed = np.nonzero(new != old)
        self._add(self._cells(layers[index], gpus, old[changed]), -1.0)
        self._add(self._cells(layers[index], gpus, new[changed]), 1.0)

    def admit(self, layers: IntArray, slots: IntArray, experts: IntArray) -> BoolArray:
        """Return [n]: whether the rows hold if one change puts `experts` into `slots` [n, 2]."""
        cells, signs = self._changed_cells(layers, slots, experts)

        is_admitted = np.ones(len(layers), dtype=bool)
        for row_of_cell, factor in zip(self._row, self._factor, strict=True):
            rows = row_of_cell[cells]  # [4, n]
            # Cells of one row are added up, so a replica may move within a row that is full.
            shifts = ((rows[:, None] == rows) * (signs * factor[cells])).sum(axis=1)
            is_admitted &= ~self._are_outside(rows, self._sums[rows] + shifts).any(axis=0)
        return is_admitted

    def admit_together(self, layers: IntArray, slots: IntArray, experts: IntArray) -> BoolArray:
        """Return [n]: a subset of changes on distinct GPUs that keeps the rows if all are made."""
        cells, signs = self._changed_cells(layers, slots, experts)
        rows = self._row[:, cells]  # [tables, 4, n]
        shifts = signs * self._factor[:, cells]

        is_kept = np.ones(len(layers), dtype=bool)
        while True:
            sums = self._sums.copy()
            np.add.at(sums, rows[..., is_kept], shifts[..., is_kept])
            in_broken_row = is_kept & self._are_outside(rows, sums[rows]).any(axis=(0, 1))
            if not in_broken_row.any():
                return is_kept

            # Each layer gives up one such change, its last, and the others get another chance.
            suspects = np.flatnonzero(in_broken_row)[::-1]
            _, last_of_layer = np.unique(layers[suspects], return_index=True)
            is_kept[suspects[last_of_layer]] = False

    def _add(self, cells: IntArray, replicas: FloatArray | float) -> None:
        np.add.at(self._sums, self._row[:, cells], replicas * self._factor[:, cells])

    def _changed_cells(
        self, layers: IntArray, slots: IntArray, experts: IntArray
    ) -> tuple[IntArray, FloatArray]:
        """Return the cells [4, n] of n changes, and the replicas that each gains."""
        gpus, slots_in_gpu = np.divmod(slots.T, self._slots.shape[2])
        leaving = self._cells(layers, gpus, self._slots[layers, gpus, slots_in_gpu])
        entering = self._cells(layers, gpus, experts.T)

        is_swap = slots[:, 0] != slots[:, 1]
        signs = np.where(is_swap, _SIGNS[:, None], _SIGNS_OF_REPLACEMENT[:, None])
        return np.concatenate([leaving, entering]), signs

    def _cells(self, layers: IntArray, gpus: IntArray, experts: IntArray) -> IntArray:
        _, _, gpu_count, expert_count = self._rows.row.shape
        return np.asarray((layers * gpu_count + gpus) * expert_count + experts)

    def _are_outside(self, rows: IntArray, sums: FloatArray) -> BoolArray:
        return np.asarray((sums < self._rows.lower[rows]) | (sums > self._rows.upper[rows]))
