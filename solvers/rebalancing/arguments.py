"""Conversion and validation of the arguments of `rebalance`.

`steps` [steps, layers, experts] are the recorded tokens, which the user passes as `loads`.
`current` [layers, slots] is the expert in each slot.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.solvers.rebalancing import FloatArray, IntArray


def as_array(table: Any) -> NDArray[Any]:
    """Return an array; the numbered rows and columns of a pandas table are first put in order."""
    if hasattr(table, "iloc"):
        for axis, labels in enumerate(table.axes):
            if labels.dtype.kind in "iu":
                table = table.sort_index(axis=axis)
    return np.asarray(table)


def check_arguments(
    steps: FloatArray,
    current: IntArray,
    gpus: int,
    nodes: int,
    groups: int,
    limits: tuple[int | None, ...],
) -> None:
    """Raise `ValueError` unless the arguments of `rebalance` fit one another."""
    if steps.ndim != 3 or current.ndim != 2 or len(current) != steps.shape[1]:
        raise ValueError(
            f"`loads` {steps.shape} must be [steps, layers, experts], and `current` "
            f"{current.shape} [layers, slots]"
        )
    experts = steps.shape[2]
    width = current.shape[1]

    is_numeric = steps.dtype.kind in "iuf"
    if not (is_numeric and 0 <= steps.min(initial=0) <= steps.max(initial=0) < np.inf):
        raise ValueError("`loads` must hold finite numbers, none below zero")

    for name, count in {"gpus": gpus, "nodes": nodes, "groups": groups}.items():
        if not hasattr(count, "__index__"):
            raise ValueError(f"`{name}` must be an integer, not {count!r}")
    if min(gpus, nodes, groups) < 1 or width % gpus or gpus % nodes or experts % groups:
        raise ValueError(
            f"`gpus` ({gpus}) must divide the {width} slots, `nodes` ({nodes}) the GPUs, and "
            f"`groups` ({groups}) the {experts} experts"
        )

    expected = set(range(experts))
    for layer, row in enumerate(current.tolist()):
        if set(row) != expected:
            raise ValueError(
                f"layer {layer} of `current` must hold each of the experts 0 to {experts - 1}, "
                "and nothing else"
            )

    if any(limit is not None and limit < 0 for limit in limits):
        raise ValueError("a limit on moves must be zero or more, or None")
