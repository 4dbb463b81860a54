"""Thin wrappers of `highspy`: options, model, warm starts, callbacks and the solve.

HiGHS returns a status instead of raising, so the wrappers turn rejections into `BackendError`.
"""

import os
from collections.abc import Mapping
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.solvers.contract import Run, StopReason
from planner.solvers.engines.appraisal import Claim, checked_values
from planner.solvers.engines.linear import Linear
from planner.solvers.engines.logs import LogTail
from planner.solvers.engines.outcome import Basis, OnBound, OnSolution, Status, gap_of_objective
from planner.solvers.engines.scaling import Scaling
from planner.solvers.engines.versions import is_trusted

_SEED_MODULUS = 2**31


def open_highs(run: Run, tail: LogTail, options: Mapping[str, Any]) -> Any:
    """Return a HiGHS object that keeps to the limits of `run` and logs to `tail` only.

    `tail` keeps the last lines of the log, for error messages. Raises `BackendError` for an option
    that HiGHS refuses, and for a version of HiGHS that this package's requirements exclude.
    """
    import highspy

    highs = highspy.Highs()
    if not is_trusted("highspy", highs.version()):
        raise BackendError(f"the HiGHS {highs.version()} that was imported gives wrong optima")

    workers = run.budget.workers or 1
    remaining = run.remaining()  # Seconds; `None` without a time limit.

    # The console is silenced first, because HiGHS prints the options that it rejects. It fires
    # logging callbacks only if it also logs to a console or a file, hence the null file.
    set_options(highs, {"log_to_console": False, "log_file": os.devnull})
    highs.cbLogging += lambda event: tail.write(event.message)

    set_options(
        highs,
        {
            "threads": workers,
            "parallel": "on" if workers > 1 else "off",
            "random_seed": run.seed % _SEED_MODULUS,
            "time_limit": highspy.kHighsInf if remaining is None else remaining,
            # The run's gap is relative to the bound, and that of HiGHS to the objective.
            "mip_rel_gap": gap_of_objective(run.budget.gap),
            # An absolute gap would depend on the unit of the objective.
            "mip_abs_gap": 0.0,
            **options,
        },
    )
    return highs


def set_options(highs: Any, options: Mapping[str, Any]) -> None:
    """Set native options; raises `BackendError` for one that HiGHS refuses."""
    import highspy

    for name, value in options.items():
        try:
            status = highs.setOptionValue(name, value)
        except TypeError:
            status = highspy.HighsStatus.kError
        if status != highspy.HighsStatus.kOk:
            raise BackendError(f"HiGHS rejects the option {name} = {value!r}")


def pass_program(highs: Any, program: Linear) -> None:
    """Load the model; raises `BackendError` if HiGHS refuses it."""
    import highspy

    matrix = program.matrix
    status = highs.passModel(
        matrix.shape[1],
        matrix.shape[0],
        matrix.nnz,
        int(highspy.MatrixFormat.kColwise),
        int(highspy.ObjSense.kMinimize),
        program.offset,
        program.cost,
        program.col_lower,
        program.col_upper,
        program.row_lower,
        program.row_upper,
        matrix.indptr.astype(np.int32),
        matrix.indices.astype(np.int32),
        matrix.data,
        program.integral.astype(np.int32),
    )
    if status == highspy.HighsStatus.kError:
        raise BackendError("HiGHS rejects the model")


def pass_hint(highs: Any, hint: FloatArray) -> None:
    """Give a mixed-integer start; entries that are NaN are left to HiGHS."""
    known = np.flatnonzero(~np.isnan(hint)).astype(np.int32)
    highs.setSolution(len(known), known, hint[known])


def pass_basis(highs: Any, basis: Basis) -> None:
    """Give a basis to start from; raises `BackendError` if it does not fit the model."""
    import highspy

    native = highspy.HighsBasis()
    native.col_status = [highspy.HighsBasisStatus(int(code)) for code in basis.columns]
    native.row_status = [highspy.HighsBasisStatus(int(code)) for code in basis.rows]
    native.valid = True
    if highs.setBasis(native) != highspy.HighsStatus.kOk:
        raise BackendError("HiGHS rejects the basis")


def read_basis(highs: Any) -> Basis | None:
    """Return the final basis, if HiGHS ended at one."""
    native = highs.getBasis()
    if not native.valid:
        return None
    columns = np.array([int(code) for code in native.col_status], np.int8)
    return Basis(columns, np.array([int(code) for code in native.row_status], np.int8))


def read_claim(highs: Any, status: Status, stopped_by: StopReason | None, scaled: Linear) -> Claim:
    """Return what HiGHS reports, unchecked: primal values, row duals (`prices`) and MIP bound.

    `scaled` is the program as HiGHS solved it, and all values are in its units.
    """
    solution = highs.getSolution()
    bound = float(highs.getInfo().mip_dual_bound)
    has_duals = solution.dual_valid and not scaled.is_mixed_integer
    return Claim(
        status=status,
        stopped_by=stopped_by,
        values=np.array(solution.col_value) if solution.value_valid else None,
        prices=np.array(solution.row_dual) if has_duals else None,
        bound=bound if np.isfinite(bound) else None,
    )


def listen(
    highs: Any,
    program: Linear,
    scaling: Scaling,
    scaled: Linear,
    on_solution: OnSolution | None,
    on_bound: OnBound | None,
) -> None:
    """Register callbacks for new incumbents and bounds of a MILP.

    HiGHS solves `scaled`, which is `program` after `scaling`. The callbacks get values in the units
    of `program`, and only solutions that pass the feasibility check.
    """

    def bound_of(event: Any) -> float | None:
        bound = float(event.data_out.mip_dual_bound)
        return scaling.objective_out(bound) if np.isfinite(bound) else None

    def relay_solution(event: Any) -> None:
        assert on_solution is not None
        # This is `None` if the solution violates the program.
        checked = checked_values(np.array(event.data_out.mip_solution), scaled)
        if checked is not None:
            values = scaling.values_out(checked)
            on_solution(values, program.objective(values), bound_of(event))

    def relay_bound(event: Any) -> None:
        assert on_bound is not None
        bound = bound_of(event)
        if bound is not None:
            on_bound(bound)

    if on_solution is not None:
        highs.cbMipImprovingSolution += relay_solution
    if on_bound is not None:
        highs.cbMipLogging += relay_bound


def run_highs(highs: Any, run: Run, tail: LogTail) -> str | None:
    """Solve, asking at every iteration whether to stop; return the name of the model status.

    Returns `None` if HiGHS failed while it was being stopped. Its solution is then not reliable.
    """
    import highspy

    def poll(event: Any) -> None:
        if run.stopping() is not None:
            event.interrupt()

    highs.cbSimplexInterrupt += poll
    highs.cbIpmInterrupt += poll
    highs.cbMipInterrupt += poll

    # HiGHS keeps its thread pool between solves, and then rejects a different number of threads.
    highspy.Highs.resetGlobalScheduler(True)
    try:
        status = highs.run()
    finally:
        highspy.Highs.resetGlobalScheduler(True)

    if status == highspy.HighsStatus.kError:
        # An interrupt during the crossover of the interior-point method ends as an error.
        if run.stopping() is not None:
            return None
        raise BackendError(f"HiGHS failed:\n{tail.text}")
    return str(highs.getModelStatus().name)
