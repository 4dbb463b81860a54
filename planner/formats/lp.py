"""The linear model of an instance in the CPLEX LP format."""

import math
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.formulations import OPTIONS, PROBLEMS, NamedProgram, named_program, target
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="lp",
    summary="The linear or integer program in the CPLEX LP format; also takes an instance file.",
    problems=PROBLEMS,
    suffixes=(".lp",),
    write="planner.formats.lp:write",
    check="planner.formats.formulations:check",
    options=OPTIONS,
    takes_instance=True,
    target=target("lp"),
)

_WIDTH = 100
"""Characters after which a row continues on the next line; readers limit the length of lines."""


def write(
    result: "Result | None", instance: "Instance", path: Path, options: Options
) -> list[Path]:
    """Write the model; raises `CapabilityError` if there is none, or it is too large."""
    lines = _lines(named_program(result, instance, options))
    return write_file(path, "".join(f"{line}\n" for line in lines))


def _lines(program: NamedProgram) -> Iterator[str]:
    """Yield the lines of the file.

    For example:

        Minimize
         OBJ: + 2 x + y
        Subject To
         demand: + x + y >= 1
        Bounds
         0 <= x <= 4
         y >= 0
        General
         x
        End
    """
    # The program minimises cost @ x subject to row_lower <= matrix @ x <= row_upper and
    # col_lower <= x <= col_upper. A missing bound is infinite, and `integral` is a mask of columns.
    arrays = program.arrays
    names = program.columns
    for comment in program.comments:
        yield f"\\ {comment}"

    yield "Minimize"
    objective = _terms(names, range(len(names)), arrays.cost.tolist())
    yield from _wrapped(["OBJ:", *objective])

    yield "Subject To"
    matrix = arrays.matrix.tocsr()
    row_bounds = zip(arrays.row_lower.tolist(), arrays.row_upper.tolist(), strict=True)
    for row, (lower, upper) in enumerate(row_bounds):
        entries = slice(matrix.indptr[row], matrix.indptr[row + 1])
        left_side = _terms(names, matrix.indices[entries].tolist(), matrix.data[entries].tolist())
        yield from _wrapped([f"{program.rows[row]}:", *left_side, _right_side(lower, upper)])

    yield "Bounds"
    column_bounds = zip(names, arrays.col_lower.tolist(), arrays.col_upper.tolist(), strict=True)
    for name, lower, upper in column_bounds:
        if math.isfinite(upper):
            yield f" {_number(lower)} <= {name} <= {_number(upper)}"
        elif math.isfinite(lower):
            yield f" {name} >= {_number(lower)}"
        else:
            yield f" {name} free"

    if arrays.is_mixed_integer:
        yield "General"  # The integer variables.
        for column in arrays.integral.nonzero()[0].tolist():
            yield f" {names[column]}"
    yield "End"


def _terms(names: list[str], columns: Iterable[int], coefficients: Iterable[float]) -> list[str]:
    """Return the nonzero terms of a linear expression, or one zero term if it has none."""
    terms = []
    for column, coefficient in zip(columns, coefficients, strict=True):
        if not coefficient:
            continue
        sign = "-" if coefficient < 0 else "+"
        if abs(coefficient) == 1:
            terms.append(f"{sign} {names[column]}")
        else:
            terms.append(f"{sign} {_number(abs(coefficient))} {names[column]}")
    return terms or [f"0 {names[0]}"]


def _right_side(lower: float, upper: float) -> str:
    """Return the relation and the constant of a row, which is an equation or has one bound."""
    if lower == upper:
        return f"= {_number(lower)}"
    if math.isfinite(lower):
        return f">= {_number(lower)}"
    return f"<= {_number(upper)}"


def _number(value: float) -> str:
    """Return the shortest text that is read back as the same float."""
    return repr(value + 0.0).removesuffix(".0")  # Adding zero turns -0.0 into 0.0.


def _wrapped(words: list[str]) -> Iterator[str]:
    """Yield the words in lines of about `_WIDTH` characters; continuation lines are indented."""
    line = ""
    for word in words:
        if line and len(line) + len(word) > _WIDTH:
            yield line
            line = "  "
        line += f" {word}"
    yield line
