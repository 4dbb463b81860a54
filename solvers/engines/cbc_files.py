"""CBC's file formats: writes MPS models and MIP starts, and parses solutions and logs.

CBC runs as a separate program (see `cbc`), so all data pass through files. Numbers are written with
17 digits and read from CBC's binary solution file, so that no precision is lost.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.solvers.engines.linear import Linear

_NO_SOLUTION = re.compile(r" \([^(]*no integer solution[^)]*\)")
_NUMBER = r"([-+]?[\d.]+(?:e[-+]?\d+)?)"
_HEADER_BYTES = 2 * 4  # A binary solution file begins with its row and column counts, in int32.
_MARK = "    MARK      'MARKER'                 '{}'\n"
"""The MPS line that opens (`INTORG`) or closes (`INTEND`) a block of integer columns."""
_INFINITE_BOUND = 1e40
"""A logged bound of at least this magnitude stands for infinity."""


class _BoundLine(NamedTuple):
    """A log line that shows the dual bound, and the largest rounding error of the number shown."""

    pattern: re.Pattern[str]
    relative_error: float
    absolute_error: float


_BOUND_LINES = (
    # The search tree shows eight digits. The summary shows three decimals in CBC 2.10.
    _BoundLine(re.compile(rf"^Cbc0005I .*best possible {_NUMBER}", re.MULTILINE), 1e-7, 0.0),
    _BoundLine(re.compile(rf"^Lower bound:\s+{_NUMBER}", re.MULTILINE), 0.0, 1e-3),
)
_SIX_DIGITS = 5e-6
"""The relative rounding error of six digits, with which later releases show most numbers."""
_FINAL_GAP = re.compile(
    rf"^Cbc0011I Exiting as integer gap of {_NUMBER} .*\nCbc0001I .*best objective {_NUMBER},",
    re.MULTILINE,
)
"""The end of a search within the requested gap: the gap in 8 digits, the objective in 16."""
_RELAXATION = re.compile(rf"^Continuous objective value is {_NUMBER} - ", re.MULTILINE)
_PROGRESS = re.compile(rf"^Cbc0010I .*best possible {_NUMBER} \({_NUMBER} sec", re.MULTILINE)
"""A bound during the search, and the seconds so far."""


@dataclass(frozen=True, slots=True)
class Solution:
    """CBC's status, primal values, and dual variables of the rows (`prices`)."""

    status: str
    values: FloatArray
    prices: FloatArray
    is_relaxed: bool
    """Whether the values are those of the LP relaxation, as CBC found no integer solution."""


def write_mps(program: Linear, path: Path) -> None:
    """Write a minimisation in full precision; rows are C0, C1, ... and columns X0, X1, ...

    Fields are aligned as in fixed MPS, which CBC needs to recognise the set names `RHS`, `RNG` and
    `BND`. A free row, which has no finite side, is written as a further objective; CBC drops it.
    """
    rows, columns = program.matrix.shape
    with path.open("w", encoding="ascii") as file:
        file.write("NAME          MODEL\n")
        names = [f"X{column}" for column in range(columns)]
        write_sections(program, file, names, [f"C{row}" for row in range(rows)])


def write_sections(
    program: Linear, file: IO[str], columns: Sequence[str], rows: Sequence[str]
) -> None:
    """Write an MPS file from `ROWS` on, with these names of columns and rows."""
    low, high = program.row_lower, program.row_upper

    # MPS row types: E is an equation, G is >=, L is <=, and N is a free row. A row with two
    # different finite sides is a G row, with the distance to its upper side under RANGES.
    is_equation = low == high
    is_ranged = np.isfinite(low) & np.isfinite(high) & ~is_equation
    row_types = np.select([is_equation, np.isfinite(low), np.isfinite(high)], ["E", "G", "L"], "N")
    rhs = np.where(np.isfinite(low), low, high)

    file.write("ROWS\n N  OBJ\n")
    file.writelines(f" {row_type}  {rows[row]}\n" for row, row_type in enumerate(row_types))

    file.write("COLUMNS\n")
    _write_columns(program, file, columns, rows)

    file.write("RHS\n")
    for row in np.flatnonzero(np.isfinite(rhs) & (rhs != 0)).tolist():
        file.write(_line("RHS", rows[row], rhs[row]))

    if is_ranged.any():
        file.write("RANGES\n")
    for row in np.flatnonzero(is_ranged).tolist():
        file.write(_line("RNG", rows[row], high[row] - low[row]))

    file.write("BOUNDS\n")
    _write_bounds(program, file, columns)
    file.write("ENDATA\n")


def _line(first_name: str, second_name: str, value: float, bound_type: str = "  ") -> str:
    """Return an MPS data line, such as a column, a row and their coefficient."""
    return f" {bound_type} {first_name:<8}  {second_name:<8}  {value:.17g}\n"


def _write_columns(
    program: Linear, file: IO[str], columns: Sequence[str], rows: Sequence[str]
) -> None:
    """Write each column's cost and coefficients, with markers around the integer columns."""
    matrix = program.matrix  # In compressed sparse column format.
    in_integer_block = False
    for column, integral in enumerate(program.integral):
        if integral != in_integer_block:
            file.write(_MARK.format("INTORG" if integral else "INTEND"))
            in_integer_block = bool(integral)

        file.write(_line(columns[column], "OBJ", program.cost[column]))
        entries = slice(matrix.indptr[column], matrix.indptr[column + 1])
        for row, coefficient in zip(matrix.indices[entries], matrix.data[entries], strict=True):
            file.write(_line(columns[column], rows[row], coefficient))

    if in_integer_block:
        file.write(_MARK.format("INTEND"))


def _write_bounds(program: Linear, file: IO[str], columns: Sequence[str]) -> None:
    """Write the bounds: LO and UP if finite, MI and PL if infinite, and FR if both are infinite."""
    # Every bound is written, because readers differ in their defaults for integer variables.
    for column, (low, high) in enumerate(zip(program.col_lower, program.col_upper, strict=True)):
        name = columns[column]
        if np.isinf(low) and np.isinf(high):
            file.write(f" FR BND       {name}\n")
            continue

        if np.isfinite(low):
            file.write(_line("BND", name, low, "LO"))
        else:
            file.write(f" MI BND       {name}\n")

        if np.isfinite(high):
            file.write(_line("BND", name, high, "UP"))
        else:
            file.write(f" PL BND       {name}\n")


def write_start(hint: FloatArray, path: Path) -> None:
    """Write a MIP start; columns without a hint (NaN) are left out."""
    # The format is that of a solution file: index, name, value and reduced cost of each column.
    lines = [f"{i} X{i} {hint[i]:.17g} 0\n" for i in np.flatnonzero(~np.isnan(hint))]
    path.write_text("Start - objective value 0\n" + "".join(lines), encoding="ascii")


def read_solution(folder: Path, program: Linear, log: str) -> Solution:
    """Read the status from `solution.txt` and every digit of the numbers from `solution.bin`.

    Raises `BackendError` with `log` if CBC did not write them.
    """
    text_file = folder / "solution.txt"
    binary_file = folder / "solution.bin"

    # CBC drops free rows, so its solution has entries only for the others.
    is_constraint = np.isfinite(program.row_lower) | np.isfinite(program.row_upper)
    num_rows = int(is_constraint.sum())
    num_columns = program.matrix.shape[1]

    # After the header come doubles of 8 bytes: the objective, an activity per row, a dual per row,
    # a value per column, and a reduced cost per column.
    duals_start = 1 + num_rows
    values_start = duals_start + num_rows
    expected_bytes = _HEADER_BYTES + 8 * (values_start + 2 * num_columns)
    has_files = text_file.exists() and binary_file.exists()
    if not has_files or binary_file.stat().st_size != expected_bytes:
        raise BackendError(f"CBC wrote no solution:\n{log}")

    # The first line reads, for example, "Optimal - objective value 3.5".
    with text_file.open(encoding="ascii") as file:
        status = file.readline().partition(" - objective value")[0]

    numbers = np.fromfile(binary_file, np.float64, offset=_HEADER_BYTES)
    duals = np.zeros(len(is_constraint))
    duals[is_constraint] = numbers[duals_start:values_start]
    return Solution(
        status=_NO_SOLUTION.sub("", status).strip(),
        values=numbers[values_start : values_start + num_columns],
        prices=duals,
        is_relaxed=_NO_SOLUTION.search(status) is not None,
    )


def read_bound(log: str) -> float | None:
    """Return the last lower bound in the log, less its rounding error; `None` if there is none."""
    if final_gaps := _FINAL_GAP.findall(log):
        gap, objective = map(float, final_gaps[-1])
        return objective - gap - 1e-7 * abs(gap) - 1e-14 * abs(objective)

    tree, summary = _BOUND_LINES
    if not read_version(log).startswith(("2.10", "unknown")):
        summary = summary._replace(relative_error=_SIX_DIGITS)

    for line in (tree, summary):
        logged_bounds = line.pattern.findall(log)
        if not logged_bounds:
            continue
        bound = float(logged_bounds[-1])
        if abs(bound) < _INFINITE_BOUND:
            return bound - line.relative_error * abs(bound) - line.absolute_error
    return None


def read_bound_before(log: str, seconds: float) -> float | None:
    """Return the last lower bound that was logged before a time, less its rounding error."""
    # The relaxation was solved in time if a search has followed it.
    bounds = []
    if "Cbc0005I" in log:
        bounds += [float(bound) for bound in _RELAXATION.findall(log)]
    bounds += [float(bound) for bound, time in _PROGRESS.findall(log) if float(time) < seconds]

    if not bounds or abs(bounds[-1]) >= _INFINITE_BOUND:
        return None
    return bounds[-1] - _SIX_DIGITS * abs(bounds[-1])


def read_version(log: str) -> str:
    """Return the version that CBC names in its log."""
    match = re.search(r"^Version:\s*(\S+)", log, re.MULTILINE)
    return match[1] if match else "unknown"
