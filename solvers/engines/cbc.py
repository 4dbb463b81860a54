"""Solves LPs and MILPs with the CBC executable, in a subprocess that is killed if it overruns.

PuLP's own driver, `COIN_CMD`, is not used. It reads values with only eight digits. It also blocks
until CBC exits, so a stop request could neither interrupt the search and keep the incumbent, nor
end a long presolve.
"""

import signal
import subprocess
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.solvers.contract import Run
from planner.solvers.engines import cbc_files as files
from planner.solvers.engines.appraisal import Claim, appraise
from planner.solvers.engines.highs import solve_linear
from planner.solvers.engines.linear import Linear, without_costs
from planner.solvers.engines.logs import LogTail
from planner.solvers.engines.outcome import Outcome, Status, gap_of_objective, settle_unbounded
from planner.solvers.engines.scaling import Scaling, scaling_for
from planner.solvers.engines.statuses import verdict
from planner.solvers.engines.usage import record
from planner.solvers.engines.versions import cbc_executable as executable
from planner.solvers.engines.versions import require

_POLL_SECONDS = 0.02

# The grace period is the time that CBC gets to write its solution after SIGINT. The process that
# starts CBC is itself killed after a grace period (`supervision._grace`), so these values keep
# CBC's shorter.
_INTERRUPT_GRACE = 0.8
"""Seconds of grace after a user's interrupt."""
_BASE_GRACE = 0.25
"""Seconds of grace at the time limit."""
_GRACE_SHARE = 0.05
"""Share of the time limit that is added to `_BASE_GRACE`, up to `_MAX_EXTRA_GRACE` seconds."""
_MAX_EXTRA_GRACE = 5.0

_MAGNIFICATION = 512.0
"""CBC 2.10 logs its bound with three decimals, so the objective is scaled up by this."""
_CLOCK_MARGIN = 0.1
"""Seconds by which the times in CBC's log may lag behind the clock of its time limit."""


def solve_cbc(program: Linear, *, run: Run, hint: FloatArray | None = None) -> Outcome:
    """Minimise a program with CBC, within the limits of `run`.

    Parameters
    ----------
    hint
        A MIP start: one value per variable, and NaN for the variables that CBC is to choose.

    Raises
    ------
    BackendError
        There is no CBC, it failed, or it wrote nothing that can be read.
    """
    require("cbc")
    # Every result is a copy of this outcome, with the fields that are known by then.
    blank = Outcome(status=Status.UNKNOWN, backend="cbc", version="unknown")
    reason = run.stopping()
    if reason is not None:
        return replace(blank, stopped_by=reason)

    # Note the kind of program, the solver and the library, for the record of the engines used.
    record("ILP" if program.is_mixed_integer else "LP", "cbc", "PuLP")

    factors = scaling_for(program)
    scaling = replace(factors, cost=factors.cost * _MAGNIFICATION)
    scaled = scaling.apply(program)

    tail = LogTail("cbc")
    with tempfile.TemporaryDirectory(prefix="planner-cbc-") as name:
        folder = Path(name)
        files.write_mps(scaled, folder / "model.mps")
        if hint is not None:
            files.write_start(scaling.values_in(hint), folder / "start.txt")

        time_limit = run.remaining()
        exit_code = _run_process(_command(scaled, run, folder), folder, run)
        reached_limit = time_limit if run.remaining() == 0 else None

        log = (folder / "log.txt").read_text(encoding="utf-8", errors="replace")
        for line in log.splitlines():
            tail.write_line(line)
        blank = replace(blank, version=files.read_version(log), log=tail.text)

        # A stopped CBC leaves no solution in two cases: it overran and was killed, or our SIGINT
        # reached it before it had installed its handler.
        was_killed = exit_code is None
        if was_killed or (exit_code == -signal.SIGINT and run.stopping()):
            return replace(blank, stopped_by=run.stopping())

        # Without preprocessing, CBC 2.10 can crash after it has found a program infeasible.
        if exit_code == -signal.SIGSEGV:
            feasibility = solve_linear(without_costs(program), run=run)
            if feasibility.status is Status.INFEASIBLE:
                return replace(blank, status=Status.INFEASIBLE)
        if exit_code != 0:
            raise BackendError(f"CBC failed with exit code {exit_code}:\n{tail.text}")
        solution = files.read_solution(folder, scaled, tail.text)

    return _read_outcome(
        solution, log, program, scaling, scaled, reached_limit, run=run, blank=blank
    )


def _read_outcome(
    solution: files.Solution,
    log: str,
    program: Linear,
    scaling: Scaling,
    scaled: Linear,
    reached_limit: float | None,
    *,
    run: Run,
    blank: Outcome,
) -> Outcome:
    """Check CBC's solution of `scaled`, and return the outcome for the original `program`.

    `reached_limit` is CBC's time limit in seconds, if it ran until then.
    """
    # Translate CBC's own status; the log is only for the message if that status is unknown.
    status, stopped_by = verdict("cbc", solution.status, blank.log)

    # CBC takes an LP that its time limit cuts short for infeasible, and then reports a bound above
    # the optimum (tests/engines holds a case). So none of its proofs from that time on is used.
    # The optimum of a continuous program is checked with its dual variables.
    is_checked = status is Status.OPTIMAL and not program.is_mixed_integer
    if reached_limit is not None and not is_checked:
        status = Status.UNKNOWN
        stopped_by = run.stopping()

    if status is Status.UNBOUNDED:
        # This status says only that the relaxation is unbounded, so the program may be infeasible.
        # HiGHS tests that, without costs, since CBC may branch on unbounded variables for ever.
        return settle_unbounded(blank, solve_linear(without_costs(program), run=run))
    if status is Status.INFEASIBLE:
        return replace(blank, status=status)

    if reached_limit is None:
        bound = files.read_bound(log)
    else:
        bound = files.read_bound_before(log, reached_limit - _CLOCK_MARGIN)
    if bound is not None:
        bound += scaled.offset  # The MPS file omits the objective's constant.
    elif status is Status.OPTIMAL:
        # Without a gap left, CBC shows no bound beside its objective.
        bound = scaled.objective(solution.values)

    if stopped_by is None and status is Status.UNKNOWN:
        stopped_by = run.stopping()

    # If CBC found no integer solution, it writes the values of the LP relaxation.
    lacks_integer_solution = solution.is_relaxed and program.is_mixed_integer
    claim = Claim(
        status=status,
        stopped_by=stopped_by,
        values=None if lacks_integer_solution else solution.values,
        prices=solution.prices,
        bound=bound,
    )
    return appraise(claim, program, scaling, scaled, gap=run.budget.gap, blank=blank)


def _command(scaled: Linear, run: Run, folder: Path) -> list[str]:
    """Return CBC's command line; its file names are relative to `folder`."""
    command = [executable(), "model.mps"]
    if (folder / "start.txt").exists():
        command += ["-mips", "start.txt"]

    remaining = run.remaining()
    if remaining is not None:
        command += ["-sec", f"{remaining:.3f}"]

    # The requested gap is relative to the bound, and is converted to one relative to the objective.
    # CBC ignores the objective's constant `offset`, so with one it gets no gap, lest it stop early.
    ratio = gap_of_objective(run.budget.gap) if scaled.offset == 0 else 0.0
    command += ["-timeMode", "elapsed", "-ratio", repr(ratio)]

    # The preprocessing of CBC 2.10 loses solutions (tests/engines holds a case).
    command += ["-preprocess", "off"]
    # The CBC of `pulp[cbc]` can crash in clique strengthening and in symmetry detection. CBC 2.10
    # ignores those of these options that it does not have.
    command += ["-cgraph", "off", "-clqstr", "off", "-orbital", "off"]
    # CBC takes a 32-bit seed, and reads 0 as "use the time of day".
    command += ["-randomCbcSeed", str(1 + run.seed % (2**31 - 1))]
    if (run.budget.workers or 1) > 1:
        command += ["-threads", str(run.budget.workers)]

    command += ["-solve", "-solution", "solution.txt"]
    return [*command, "-saveSolution", "solution.bin"]


def _run_process(command: list[str], folder: Path, run: Run) -> int | None:
    """Return the exit code of CBC, or `None` if it had to be killed.

    CBC ends its search on SIGINT and still writes its best solution; where it does not (presolve
    ignores the time limit), it is killed after a short grace period.
    """
    interrupted_at: float | None = None
    with (folder / "log.txt").open("wb") as log:
        process = subprocess.Popen(
            command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT
        )
        try:
            while True:
                try:
                    return process.wait(timeout=_POLL_SECONDS)
                except subprocess.TimeoutExpired:
                    pass

                if run.stopping() is None:
                    continue
                if interrupted_at is None:
                    process.send_signal(signal.SIGINT)
                    interrupted_at = time.monotonic()
                elif time.monotonic() - interrupted_at > _grace(run):
                    return None
        finally:
            if process.poll() is None:
                process.kill()
                process.wait()


def _grace(run: Run) -> float:
    """Return the seconds between the SIGINT and the kill."""
    if run.stopping() == "interrupt":
        return _INTERRUPT_GRACE
    return _BASE_GRACE + min(_GRACE_SHARE * (run.budget.time_limit or 0.0), _MAX_EXTRA_GRACE)
