"""Matching of the entries of a changed instance to those of an earlier one, for `carry_over`."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import Finding, InputError

Key = tuple[Hashable, ...]
"""What identifies an entry, followed by details that tell entries of one identity apart."""
REMOVED = -1
UNMATCHED = "plan-unmatched"


class UnmatchedPlanError(InputError):
    """An earlier plan has no counterpart on a changed instance; `reason` is a clause."""

    def __init__(self, reason: str) -> None:
        self.reason = reason
        message = f"the earlier plan cannot be matched to this instance: {reason}"
        super().__init__([Finding(code=UNMATCHED, message=message, fix="Solve it again.")])


def new_positions(old: Sequence[Key], new: Sequence[Key]) -> IntArray:
    """Return the position in `new` of each entry of `old`, or `REMOVED`.

    Keys with the longest common prefix are paired first, and equal keys in their order.
    """
    positions = np.full(len(old), REMOVED, dtype=np.int64)
    unpaired = dict(enumerate(new))
    for length in range(max(map(len, old), default=0), 0, -1):
        candidates: dict[Key, list[int]] = defaultdict(list)
        for position, key in reversed(unpaired.items()):
            candidates[key[:length]].append(position)

        for entry in np.flatnonzero(positions == REMOVED).tolist():
            if waiting := candidates.get(old[entry][:length]):
                position = waiting.pop()
                positions[entry] = position
                del unpaired[position]
    return positions


def unchanged(old: object, new: object, plan: Any, certificate: Any) -> tuple[Any, Any]:
    """Return plan and certificate as they are: the `carry_over` of plans that use only names."""
    return plan, certificate
