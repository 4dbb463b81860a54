"""The linear model of an instance as a free MPS file."""

import io
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.formulations import OPTIONS, PROBLEMS, named_program, target
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="mps",
    summary="The linear or integer program as a free MPS file; also takes an instance file.",
    problems=PROBLEMS,
    suffixes=(".mps",),
    write="planner.formats.mps:write",
    check="planner.formats.formulations:check",
    options=OPTIONS,
    takes_instance=True,
    target=target("mps"),
)


def write(
    result: "Result | None", instance: "Instance", path: Path, options: Options
) -> list[Path]:
    """Write the model; raises `CapabilityError` if there is none, or it is too large.

    For example, to minimise 2 x subject to x >= 1:

        NAME          example FREE
        ROWS
         N OBJ
         G demand
        COLUMNS
         x OBJ 2
         x demand 1
        RHS
         RHS demand 1
        ENDATA
    """
    from planner.solvers.engines.cbc_files import write_sections

    program = named_program(result, instance, options)

    text = io.StringIO()
    text.writelines(f"* {line}\n" for line in program.comments)
    # CBC reads names of more than eight characters only after the word FREE.
    text.write(f"NAME          {program.name} FREE\n")
    write_sections(program.arrays, text, program.columns, program.rows)
    return write_file(path, text.getvalue())
