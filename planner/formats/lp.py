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
    arrays, columns = program.arrays, program.columns

    def terms(places: Iterable[int], factors: Iterable[float]) -> list[str]:
        pairs = zip(places, factors, strict=True)
        found = [_term(factor, columns[place]) for place, factor in pairs if factor]
        return found or [f"0 {columns[0]}"]

    yield from (f"\\ {line}" for line in program.comments)
    yield "Minimize"
    yield from _wrapped(["OBJ:", *terms(range(len(columns)), arrays.cost.tolist())])
    yield "Subject To"
    matrix = arrays.matrix.tocsr()
    limits = zip(arrays.row_lower.tolist(), arrays.row_upper.tolist(), strict=True)
    for row, (low, high) in enumerate(limits):
        span = slice(matrix.indptr[row], matrix.indptr[row + 1])
        total = terms(matrix.indices[span].tolist(), matrix.data[span].tolist())
        relation = "=" if low == high else ">=" if math.isfinite(low) else "<="
        limit = low if math.isfinite(low) else high
        yield from _wrapped([f"{program.rows[row]}:", *total, f"{relation} {_number(limit)}"])
    yield "Bounds"
    for name, low, high in zip(
        columns, arrays.col_lower.tolist(), arrays.col_upper.tolist(), strict=True
    ):
        if math.isfinite(high):
            yield f" {_number(low)} <= {name} <= {_number(high)}"
        else:
            yield f" {name} >= {_number(low)}" if math.isfinite(low) else f" {name} free"
    if arrays.is_mixed_integer:
        yield "General"
        yield from (f" {columns[place]}" for place in arrays.integral.nonzero()[0].tolist())
    yield "End"


def _term(factor: float, name: str) -> str:
    sign = "-" if factor < 0 else "+"
    return f"{sign} {name}" if abs(factor) == 1 else f"{sign} {_number(abs(factor))} {name}"


def _number(value: float) -> str:
    """Return the shortest text that is read back as the same float."""
    return repr(value + 0.0).removesuffix(".0")


def _wrapped(words: list[str]) -> Iterator[str]:
    line = ""
    for word in words:
        if line and len(line) + len(word) > _WIDTH:
            yield line
            line = "  "
        line += f" {word}"
    yield line
