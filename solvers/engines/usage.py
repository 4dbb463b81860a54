"""Records which kinds of program a method passes to which solvers, for `Answer.programs`."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace

from planner.solvers.answer import Answer

SOLVER_NAMES = {
    "highs": "HiGHS",
    "cbc": "CBC",
    "ortools": "OR-Tools",
    "scip": "OR-Tools' SCIP",
    "glop": "OR-Tools' GLOP",
    "cpsat": "CP-SAT",
    "clarabel": "Clarabel",
    "scs": "SCS",
    "newton": "the built-in interior-point method",
}

_PROGRAMS: ContextVar[set[tuple[str, str]]] = ContextVar("programs")
"""The pairs (kind of program, solver) of the innermost `recording` block."""


def record(kind: str, backend: str, library: str | None = None) -> None:
    """Note that an engine starts to solve a program, which `library` has modelled."""
    solver = SOLVER_NAMES[backend]
    if library:
        solver = f"{library} and {solver}"

    # Outside a `recording` block, the entry goes into a set that is discarded.
    _PROGRAMS.get(set()).add((kind, solver))


@contextmanager
def recording() -> Iterator[Callable[[Answer], Answer]]:
    """Yield a function that adds to an answer the programs that this thread has solved so far."""
    programs: set[tuple[str, str]] = set()
    token = _PROGRAMS.set(programs)
    try:
        yield lambda answer: replace(answer, programs=answer.programs | programs)
    finally:
        _PROGRAMS.reset(token)
