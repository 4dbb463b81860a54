"""The backend-independent result of a solver call, and the gap tests that decide its status."""

import enum
from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray
from planner.solvers.contract import StopReason

CLOSED = 1e-6
"""Relative gap at which a value counts as optimal whatever gap was asked for."""

OnSolution = Callable[[FloatArray, float, float | None], None]
"""Called with each better solution: its values, its objective, and the bound known by then."""
OnBound = Callable[[float], None]
"""Called with each better bound."""


class Status(enum.Enum):
    """What a backend has shown."""

    OPTIMAL = "optimal"
    """There is a solution, and the gap to the bound is closed (1e-6 relative)."""
    FEASIBLE = "feasible"
    """There is a solution, checked against the rows and bounds of the model."""
    INFEASIBLE = "infeasible"
    """The backend says it has proved that there is no solution."""
    UNBOUNDED = "unbounded"
    """The model is feasible, and its objective is unbounded."""
    UNKNOWN = "unknown"
    """Nothing was proved, because of a limit or numerical difficulties."""


@dataclass(frozen=True, slots=True)
class Basis:
    """A basis of a linear program, as the codes of `highspy.HighsBasisStatus`."""

    columns: NDArray[np.int8]
    rows: NDArray[np.int8]


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The outcome of one call of a backend; what is not known is `None`."""

    status: Status
    backend: str
    """`highs`, `cbc`, `ortools`, `cpsat`, `clarabel` or `scs`."""
    version: str
    """Version of the backend itself, for example 2.10.3 of CBC."""
    stopped_by: StopReason | None = None
    """The limit that ended the search: `time`, `gap`, `interrupt` or `memory`."""
    objective: float | None = None
    """Recomputed from `values`, in the sense of the model (not negated)."""
    bound: float | None = None
    """The dual bound, valid up to the backend's tolerances."""
    values: FloatArray | None = None
    """One value per variable, in the order of the model."""
    duals: FloatArray | None = None
    """Linear programs: rise of the objective per unit of the right-hand side of each row."""
    reduced_costs: FloatArray | None = None
    """Linear programs: c - A'y per column, for the costs c, the matrix A and the `duals` y."""
    basis: Basis | None = None
    """Linear programs solved to a vertex by HiGHS."""
    log: str = ""
    """The last lines of the backend's log."""

    @property
    def has_solution(self) -> bool:
        """Whether `values` and `objective` are there."""
        return self.values is not None

    @property
    def backends(self) -> dict[str, str]:
        """A mapping from the backend's name to its version; a built-in solver has none."""
        return {self.backend: self.version} if self.version else {}


def is_closed(objective: float, bound: float, gap: float = CLOSED, noise: float = 0.0) -> bool:
    """Return whether objective and bound agree to a relative `gap` of the bound.

    `noise` is an absolute tolerance, so that an optimum of zero can be recognised.
    """
    return abs(objective - bound) <= max(gap * abs(bound), noise)


def gap_of_objective(gap: float) -> float:
    """Return the gap relative to the objective that ensures `gap` relative to the bound.

    Here a gap is |objective - bound| / |bound|, whereas backends divide by the objective (HiGHS,
    CP-SAT) or by the larger of the two (CBC). Where objective = (1 + gap) bound, their ratio is
    gap / (1 + gap).
    """
    return gap / (1.0 + gap)


def grade(
    status: Status, objective: float, bound: float | None, *, gap: float, noise: float = 0.0
) -> tuple[Status, StopReason | None]:
    """Return the status of a feasible solution, and `"gap"` if the requested gap ended the search.

    The solution is optimal exactly if its bound closes the gap to `CLOSED`, whatever `status` the
    backend claims. `gap` is the relative gap that was requested, and `noise` an absolute tolerance.
    """
    if bound is None:
        return Status.FEASIBLE, None
    if is_closed(objective, bound, CLOSED, noise):
        return Status.OPTIMAL, None

    # Backends claim optimality as soon as they meet the requested gap.
    if status is Status.OPTIMAL and is_closed(objective, bound, gap, noise):
        return Status.FEASIBLE, "gap"
    return Status.FEASIBLE, None


def settle_unbounded(claimed: Outcome, feasibility: Outcome) -> Outcome:
    """Decide whether a model that a backend `claimed` to be unbounded is so, or is infeasible.

    Backends call a model unbounded when its relaxation is, whether or not it has a solution.
    `feasibility` is the outcome of the same model with a zero objective.
    """
    if feasibility.has_solution:
        return replace(claimed, status=Status.UNBOUNDED)
    return replace(claimed, status=feasibility.status, stopped_by=feasibility.stopped_by)
