"""The progress of a study on stderr, as a bar or as JSON lines.

A *listener* is called with a `Tally` of the study's cases so far. Each finished case was `solved`,
answered by the plan of another case (`offered`), read from the cache (`reused`), or has `failed`.
"""

import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from planner.studies.running.schedule import Tally

JSON_PROGRESS_SECONDS = 1
REDRAW_SECONDS = 0.1


@contextmanager
def study_progress(kind: str, first_text: str) -> "Iterator[Callable[[Tally], None] | None]":
    """Yield the progress listener for a value of `--progress`; `None` if no progress is shown."""
    if kind == "json":
        yield _json_listener()
    elif kind == "line" or (kind == "auto" and sys.stderr.isatty()):
        with _progress_bar(first_text) as listener:
            yield listener
    else:
        yield None


def _json_listener() -> "Callable[[Tally], None]":
    """Return a listener that writes at most one JSON line a second, and one on completion."""
    # With these initial values, the first report is always written.
    written_at = -1.0
    written_done = -1

    def write(tally: "Tally") -> None:
        nonlocal written_at, written_done
        is_due = tally.seconds >= written_at + JSON_PROGRESS_SECONDS
        has_just_finished = tally.done == tally.total and written_done < tally.done
        if is_due or has_just_finished:
            written_at = tally.seconds
            written_done = tally.done
            click.echo(json.dumps({"done": tally.done, **asdict(tally)}), err=True)

    return write


@contextmanager
def _progress_bar(first_text: str) -> "Iterator[Callable[[Tally], None]]":
    """Show a progress bar on stderr while the block runs, and yield its listener."""
    from rich import progress
    from rich.console import Console

    # A thread that refreshes the bar would keep the workers from being forked.
    with progress.Progress(
        progress.BarColumn(bar_width=16),
        progress.TextColumn("{task.description}"),
        progress.TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
        auto_refresh=False,
    ) as bar:
        drawn_at = 0.0
        task = bar.add_task(first_text, total=None)

        def draw(tally: "Tally") -> None:
            nonlocal drawn_at
            if tally.baselines_left:
                bar.update(task, description=f"running baselines: {tally.baselines_left:,} left")
            else:
                text = _cases_so_far(tally)
                bar.update(task, description=text, completed=tally.done, total=tally.total)
            if tally.seconds > drawn_at + REDRAW_SECONDS:
                drawn_at = tally.seconds
                bar.refresh()

        yield draw


def _cases_so_far(tally: "Tally") -> str:
    # Cached cases are left out of the rate; those answered by another case's plan count.
    rate = (tally.solved + tally.offered) / tally.seconds
    return (
        f"{tally.done:,} of {tally.total:,}, {rate:.3g}/s, "
        f"{tally.reused:,} cached, {tally.failed:,} failed"
    )
