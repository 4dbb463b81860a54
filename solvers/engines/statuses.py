"""Maps the native status codes of every backend to a `Status` and a stop reason.

A *backend* is a third-party solver, and its *engine* is our wrapper of it. A stop at a limit maps
to `UNKNOWN`, with a reason for time, memory and interrupts. The engine turns that into `FEASIBLE`
if there is a solution that passes its check. A code that is not in the table is an error.
"""

from typing import NamedTuple

from planner.models.base.errors import BackendError
from planner.solvers.contract import StopReason
from planner.solvers.engines.outcome import Status


class Verdict(NamedTuple):
    """What a native code claims."""

    status: Status
    stopped_by: StopReason | None = None


_OPTIMAL = Verdict(Status.OPTIMAL)
_FEASIBLE = Verdict(Status.FEASIBLE)
_INFEASIBLE = Verdict(Status.INFEASIBLE)
_UNBOUNDED = Verdict(Status.UNBOUNDED)
_UNKNOWN = Verdict(Status.UNKNOWN)
_TIME = Verdict(Status.UNKNOWN, "time")
_INTERRUPT = Verdict(Status.UNKNOWN, "interrupt")
_MEMORY = Verdict(Status.UNKNOWN, "memory")

TABLE: dict[str, dict[str, Verdict]] = {
    # highspy.HighsModelStatus
    "highs": {
        "kOptimal": _OPTIMAL,
        "kModelEmpty": _OPTIMAL,
        "kInfeasible": _INFEASIBLE,
        # The engine then solves again without costs, to tell unbounded from infeasible.
        "kUnbounded": _UNBOUNDED,
        "kUnboundedOrInfeasible": _UNBOUNDED,
        "kTimeLimit": _TIME,
        "kInterrupt": _INTERRUPT,
        "kHighsInterrupt": _INTERRUPT,
        "kMemoryLimit": _MEMORY,
        "kIterationLimit": _UNKNOWN,
        "kSolutionLimit": _UNKNOWN,
        "kObjectiveBound": _UNKNOWN,
        "kObjectiveTarget": _UNKNOWN,
        "kUnknown": _UNKNOWN,
    },
    # First line of the solution file of CBC, without the objective
    "cbc": {
        "Optimal": _OPTIMAL,
        "Optimal (within gap tolerance)": _OPTIMAL,
        "Infeasible": _INFEASIBLE,
        "Integer infeasible": _INFEASIBLE,
        "Unbounded": _UNBOUNDED,
        "Stopped on time": _TIME,
        "Stopped on ctrl-c": _INTERRUPT,
        # Also written after an interrupt; the engine knows whether it sent one.
        "Stopped on iterations": _UNKNOWN,
        "Stopped on difficulties": _UNKNOWN,
    },
    # ortools MPSolverResponseStatus, which does not say which limit was reached
    "ortools": {
        "MPSOLVER_OPTIMAL": _OPTIMAL,
        "MPSOLVER_FEASIBLE": _TIME,
        "MPSOLVER_INFEASIBLE": _INFEASIBLE,
        "MPSOLVER_UNBOUNDED": _UNBOUNDED,
        "MPSOLVER_NOT_SOLVED": _TIME,
        "MPSOLVER_ABNORMAL": _UNKNOWN,  # Numerical trouble, or an interrupt without a solution.
    },
    # ortools CpSolverStatus
    "cpsat": {
        "OPTIMAL": _OPTIMAL,
        "FEASIBLE": _FEASIBLE,
        "INFEASIBLE": _INFEASIBLE,
        "UNKNOWN": _UNKNOWN,
    },
    # clarabel.SolverStatus, which tells limits from failures
    "clarabel": {
        "Solved": _OPTIMAL,
        "AlmostSolved": _UNKNOWN,
        "PrimalInfeasible": _INFEASIBLE,
        "AlmostPrimalInfeasible": _UNKNOWN,
        "DualInfeasible": _UNBOUNDED,
        "AlmostDualInfeasible": _UNKNOWN,
        "MaxTime": _TIME,
        "CallbackTerminated": _INTERRUPT,
        "MaxIterations": _UNKNOWN,
        "InsufficientProgress": _UNKNOWN,
        "NumericalError": _UNKNOWN,
    },
    # The `status_val` of SCS. This first-order method proves no bound, so it is never `OPTIMAL`.
    "scs": {
        "1": _FEASIBLE,  # SOLVED
        "2": _UNKNOWN,  # SOLVED_INACCURATE
        "-1": _UNBOUNDED,
        "-2": _INFEASIBLE,
        "-3": _UNKNOWN,  # INDETERMINATE
        "-5": _INTERRUPT,
        "-6": _UNKNOWN,  # UNBOUNDED_INACCURATE
        "-7": _UNKNOWN,  # INFEASIBLE_INACCURATE
    },
}


def verdict(backend: str, code: str, detail: str = "") -> Verdict:
    """Return what the native `code` of a backend claims.

    Raises `BackendError` for a code that is not in the table; `detail` (the end of a log, say) is
    added to its message.
    """
    claimed = TABLE[backend].get(code)
    if claimed is None:
        suffix = f":\n{detail}" if detail else ""
        raise BackendError(f"{backend} ended with the unexpected status `{code}`{suffix}")
    return claimed
