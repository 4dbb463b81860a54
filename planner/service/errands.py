"""Errands: function calls that the server delegates to a worker process, under a deadline.

A worker that hangs or runs out of memory can be ended without harm to the server. Workers are
reused, so that a call does not wait for imports. Function, arguments and value must be picklable.
"""

import importlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from planner.catalog import problems
from planner.models.base.errors import refuse
from planner.solvers.contract import Budget, Run
from planner.solvers.isolation import parts_isolated

INPUT_ERRORS = {
    "too-slow": (
        "A check, import, evaluation, plot or export takes the server more than 30 s (HTTP 422).",
        "the proof of a very large instance",
        "Use the command line, which has no such limit.",
    ),
}


def errand[*Arguments, Value](
    budget: Budget, function: Callable[[*Arguments], Value], *given: *Arguments
) -> Value:
    """Return `function(*given)`, computed in a worker; an error of the worker is raised here.

    Raises `InputError` (`too-slow`) after `budget.time_limit`. Idle workers are pooled by their
    thread count, `budget.workers`: single-threaded ones answer requests, and the others solve.
    """
    values: list[Value] = list(parts_isolated(f"{__name__}:call", (function, given), Run(budget)))
    if not values:
        message = f"this takes more than the {budget.time_limit:g} s that the server allows"
        raise refuse("too-slow", message, "Use the command line, which has no such limit.")
    return values[0]


def call(order: tuple[Callable[..., Any], tuple[Any, ...]], run: Run) -> Iterator[Any]:
    """Yield the value of an errand; runs in the worker."""
    function, given = order
    yield function(*given)


# A worker is replaced after a fixed number of calls, and an errand counts as this fraction of one.
# Starting a worker takes as long as 500 checks of an instance, and every client would wait for it.
call.wear = 0.02  # type: ignore[attr-defined]


def warm_up(*modules: str) -> None:
    """Import `modules` and all problems, so that the first request does not wait for them."""
    packages = [package for problem in problems() for package in (problem.models, problem.solvers)]
    for module in (*modules, *packages):
        with suppress(ImportError):
            importlib.import_module(module)
