"""Progress of a solve on stderr: one live line on a terminal, or JSON lines for programs.

A solver reports to a *listener*: a function that takes the current `Progress` (phase, objective,
bound and gap) and, optionally, the solver's current answer.
"""

import json
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING

import click

from planner.results import shown

if TYPE_CHECKING:
    from rich.text import Text

    from planner.results.result import Result
    from planner.solvers.contract import Answer, Listener, Progress


@contextmanager
def progress(kind: str, start: float | None = None) -> "Iterator[Listener | None]":
    """Yield the listener for a value of `--progress`; `None` if no progress is shown.

    `kind` is `line`, `json`, `none` or `auto`. `auto` gives the live line if stderr is a terminal,
    and no progress otherwise. The line's clock counts from `start`, a value of `time.monotonic`,
    or else from now.
    """
    if kind == "auto":
        kind = "line" if sys.stderr.isatty() else "none"

    if kind == "json":
        yield _write_json
    elif kind == "line":
        with _live_line(start) as listener:
            yield listener
    else:
        yield None


class Display:
    """The progress display of a command, with one clock for all its phases.

    The command closes the display before it prints a result, and can resume it afterwards.
    """

    def __init__(self, kind: str) -> None:
        self.start = time.monotonic()
        self._kind = kind
        self._open_display = ExitStack()

    def open(self) -> "Listener | None":
        """Show the display, and return its listener."""
        self.close()
        return self._open_display.enter_context(progress(self._kind, self.start))

    def resume(self, phase: str, result: "Result") -> None:
        """Show the display again, with the objective and bound of `result`.

        `phase` names the work that follows the search, such as running baselines.
        """
        from planner.solvers.contract import Progress

        elapsed = time.monotonic() - self.start
        state = Progress(elapsed=elapsed, phase=phase, objective=result.value, bound=result.bound)
        with suppress(OSError):  # A closed pipe must not keep the result from being saved.
            if listener := self.open():
                listener(state, None)

    def close(self) -> None:
        """Erase the live line."""
        with suppress(OSError):  # The terminal may be closed.
            self._open_display.close()


def _write_json(state: "Progress", answer: "Answer | None") -> None:
    fields = {
        "elapsed": round(state.elapsed, 3),
        "phase": state.phase,
        "objective": state.objective,
        "bound": state.bound,
        "gap": state.gap,
    }
    with suppress(OSError):  # A closed terminal must not end the search without its plan.
        click.echo(json.dumps(fields, allow_nan=False), err=True)


class _Line:
    """The text of the live line. rich redraws it regularly, so the clock runs between reports."""

    def __init__(self, start: float | None = None) -> None:
        self._start = time.monotonic() if start is None else start
        self._state: Progress | None = None

    def listen(self, state: "Progress", answer: "Answer | None") -> None:
        """Store the latest report for the next redraw."""
        self._state = state

    def __rich__(self) -> "Text":
        from rich.text import Text

        parts = [f"{time.monotonic() - self._start:7.1f} s"]
        if self._state is not None:
            parts.append(self._state.phase)
            if self._state.objective is not None:
                parts.append(f"incumbent {shown.number(self._state.objective)}")
            if self._state.bound is not None:
                parts.append(f"bound {shown.number(self._state.bound)}")
            if self._state.gap is not None:
                parts.append(f"gap {shown.percent(self._state.gap)}")
        return Text("  ".join(parts), overflow="ellipsis", no_wrap=True)


@contextmanager
def _live_line(start: float | None) -> "Iterator[Listener]":
    from rich.console import Console
    from rich.live import Live

    line = _Line(start)
    console = Console(stderr=True)
    with Live(line, console=console, refresh_per_second=8, transient=True, redirect_stdout=False):
        yield line.listen
