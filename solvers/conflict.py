"""A minimal infeasible subset of a model's added constraints, by a deletion filter on their labels.

A user adds constraints (rows) to a PuLP, CVXPY or CP-SAT model, each under a label. If the model is
then infeasible, the filter removes a block of labels and solves again. If the model stays
infeasible, the block is dropped for good. The block size halves down to one, so that finding k of n
labels takes O(k log n) solves.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from planner.models.base.evaluation import Reason
from planner.solvers.contract import Run, StopReason
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.headline import joined
from planner.solvers.libraries.interface import ModellingLibrary

# The meaning of each reason code, and an example.
REASONS = {
    "added-constraints": (
        "A formulation is infeasible, and the message says which added constraints cause this.",
        "`x <= 0` and `x >= 1` under two labels",
    ),
}

CONFLICT = "added-constraints"
"""The code of the reason that names a conflict."""
_TEST_SHARE = 0.5
"""Share of the time left for one solve, so that a hard one leaves time for the others."""
_MAX_LISTED_LABELS = 10
"""The largest number of labels that a message lists."""


class Conflict(NamedTuple):
    """Added constraints with which a model is infeasible."""

    labels: tuple[str, ...]
    """Their labels; empty if the model is infeasible without any of them."""
    is_minimal: bool
    """Whether the solver found a solution without each one of them."""
    stopped_by: StopReason | None = None
    """The limit that ended the search, or one of its solves, before the set was minimal."""


def find_conflict(
    library: ModellingLibrary,
    model: Any,
    added: Mapping[str, Sequence[Any]],
    solve: Callable[[Any, Run], Outcome],
    run: Run,
) -> Conflict:
    """Return the labels of added constraints that suffice to make a model infeasible.

    Parameters
    ----------
    library, model
        The infeasible model, and its library. Only copies are solved.
    added
        The constraints that the user added to the model, by label.
    solve
        Solves a copy from `without_rows` within the limits of a run.
    run
        Limits the whole search. If it stops the search, the conflict may not be minimal.
    """
    labels = list(added)  # The model with only these labels is always infeasible.
    needed: set[str] = set()  # Removing any one of these makes the model feasible.
    stopped_by = None

    block_size = len(labels)
    while block_size:
        candidates = [label for label in labels if label not in needed]
        for start in range(0, len(candidates), block_size):
            if stop := run.stopping():
                return Conflict(tuple(labels), is_minimal=False, stopped_by=stop)

            block = set(candidates[start : start + block_size])
            remaining = [label for label in labels if label not in block]
            reduced = library.without_rows(model, _rows_outside(library, added, remaining))
            outcome = solve(reduced, run.part(_TEST_SHARE))

            if outcome.status is Status.INFEASIBLE:
                labels = remaining
            elif outcome.status is Status.UNKNOWN:  # Nothing is proved, so the block stays.
                stopped_by = outcome.stopped_by or stopped_by
            elif len(block) == 1:  # The model is feasible without this one label.
                needed |= block
        block_size = math.ceil(block_size / 2) if block_size > 1 else 0

    is_minimal = needed.issuperset(labels)
    return Conflict(tuple(labels), is_minimal, None if is_minimal else stopped_by)


def deletion_filter(
    rules: Sequence[int], are_in_conflict: Callable[[list[int]], bool]
) -> list[int]:
    """Return a minimal subset of some conflicting rules, by dropping one at a time."""
    needed = list(rules)
    for rule in rules:
        others = [other for other in needed if other != rule]
        if are_in_conflict(others):
            needed = others
    return needed


def _rows_outside(
    library: ModellingLibrary, added: Mapping[str, Sequence[Any]], labels: Sequence[str]
) -> list[Any]:
    """Return the added rows that belong to none of `labels`; a row may have several labels."""
    labelled = {library.row_key(row) for label in labels for row in added[label]}
    return [row for rows in added.values() for row in rows if library.row_key(row) not in labelled]


def conflict_reason(conflict: Conflict, field: str = "add") -> Reason:
    """Return a conflict in words; its labels come from `add`, or from the field `constraints`."""
    labels = [f"`{label}`" for label in conflict.labels]
    if len(labels) > _MAX_LISTED_LABELS:
        labels[_MAX_LISTED_LABELS:] = [f"{len(labels) - _MAX_LISTED_LABELS} more"]
    listed = joined(labels)

    if not labels:
        message = f"The model is infeasible even without the constraints from `{field}`."
    elif not conflict.is_minimal:
        cause = "The time did not suffice" if conflict.stopped_by == "time" else "The search failed"
        message = f"{cause} to isolate the conflict: it may need fewer constraints than {listed}."
    elif len(labels) == 1:
        message = f"The constraints under {listed} cannot be met, even on their own."
    else:
        message = f"The constraints under {listed} conflict, and the conflict needs each of them."
    return Reason(code=CONFLICT, constraint=field, where="added constraints", message=message)
