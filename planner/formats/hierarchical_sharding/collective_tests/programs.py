"""Infers which program of nccl-tests printed a table, as older versions do not name themselves.

The form of the rows leaves a few candidates: those of `all_reduce_perf`, for example, name a
reduction and no root. The command lines in the text and the name of the file decide among them.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from planner.formats.hierarchical_sharding.collective_tests.table import Test

OPERATIONS = {
    "all_gather_perf": "all_gather",
    "reduce_scatter_perf": "reduce_scatter",
    "all_reduce_perf": "all_reduce",
}
"""The programs whose collectives an optimizer step uses, with the name of each collective."""

_OTHERS = ("alltoallv", "alltoall", "broadcast", "gather", "hypercube", "reduce", "scatter")
_NAMES = "|".join((*OPERATIONS.values(), *_OTHERS, "sendrecv"))
_PROGRAM = re.compile(rf"(?<![a-z])((?:{_NAMES})_perf)")


class _RowForm(NamedTuple):
    has_root: bool
    reduces: bool
    is_full: bool
    """Whether the elements of one rank make up the full buffer."""


_PROGRAMS_BY_FORM = {
    _RowForm(has_root=False, reduces=True, is_full=True): ("all_reduce_perf",),
    _RowForm(has_root=False, reduces=True, is_full=False): ("reduce_scatter_perf",),
    _RowForm(has_root=False, reduces=False, is_full=False): (
        "all_gather_perf",
        "alltoall_perf",
        "alltoallv_perf",
        "hypercube_perf",
    ),
    _RowForm(has_root=False, reduces=False, is_full=True): ("sendrecv_perf",),
    _RowForm(has_root=True, reduces=True, is_full=True): ("reduce_perf",),
    _RowForm(has_root=True, reduces=False, is_full=True): ("broadcast_perf",),
    _RowForm(has_root=True, reduces=False, is_full=False): ("gather_perf", "scatter_perf"),
}


def name_tests(tests: Sequence[Test], text: str, file: str) -> None:
    """Set the `program` of the tests that lack one, where it can be inferred.

    Of these clues, the first is taken that names exactly one program, which also fits the rows:
    1. the last program named between the previous table and this one;
    2. the programs named anywhere in the text;
    3. the collectives in the name of the file;
    4. the programs that print such rows.
    """
    nameless = [test for test in tests if test.program is None and test.rows]
    if not nameless:
        return

    program_of_line = _mentions(text)
    in_text = set(program_of_line.values())
    file_letters = re.sub(r"[^a-z]", "", file.lower())
    in_file_name = {
        program for program, name in OPERATIONS.items() if name.replace("_", "") in file_letters
    }
    table_ends = [test.rows[-1].line for test in tests if test.rows]

    for test in nameless:
        previous_end = max((end for end in table_ends if end < test.line), default=0)
        first_row = test.rows[0].line
        above = [name for line, name in program_of_line.items() if previous_end < line < first_row]
        test.program = _choose(_candidates(test), [set(above[-1:]), in_text, in_file_name])


def _mentions(text: str) -> dict[int, str]:
    """Return, by line number, the program of each line that names exactly one."""
    program_of_line = {}
    for number, line in enumerate(text.split("\n"), start=1):
        if "_perf" in line:
            programs = set(_PROGRAM.findall(line))
            if len(programs) == 1:
                program_of_line[number] = programs.pop()
    return program_of_line


def _candidates(test: Test) -> tuple[str, ...]:
    """Return the programs that print rows like the largest one of a test."""
    row = max(test.rows, key=lambda row: row.size)
    is_full = row.count * row.width == row.size
    form = _RowForm(has_root=row.root >= 0, reduces=row.reduces, is_full=is_full)
    return _PROGRAMS_BY_FORM.get(form, ())


def _choose(candidates: tuple[str, ...], clues: list[set[str]]) -> str | None:
    """Return the candidate that the first unambiguous clue names, or `None` if it stays open."""
    for programs in (*clues, set(candidates)):
        if len(programs) == 1 and programs <= set(candidates):
            return next(iter(programs))

    # If no candidate is of use to us, it does not matter which one it is: the table is skipped.
    if candidates and OPERATIONS.keys().isdisjoint(candidates):
        return " or ".join(candidates)
    return None
