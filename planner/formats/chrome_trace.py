"""A schedule in the Trace Event Format, which Perfetto and chrome://tracing open."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.formats.timelines import PROBLEMS, timeline_of
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.base.timeline import Timeline
    from planner.results.result import Result

FORMAT = Format(
    name="chrome-trace",
    summary="The schedule as a trace for Perfetto or chrome://tracing; one period is shown as 1 s.",
    problems=PROBLEMS,
    suffixes=(".json",),
    write="planner.formats.chrome_trace:write",
    target=Target(program="Perfetto"),
)

_FIRST_THREAD_ID = 2
"""Thread IDs begin after the ID of the one process, which is 1."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write a thread per lane and an event per bar; raises `CapabilityError` without a schedule.

    A *bar* is one activity, and its *lane* is the resource that it occupies. Events of the phase
    `M` hold metadata, and those of the phase `X` an interval in microseconds:

        {"traceEvents": [
        {"pid": 1, "ph": "M", "tid": 2, "name": "thread_name", "args": {"name": "stage 0"}},
        {"pid": 1, "ph": "X", "tid": 2, "name": "F0", "ts": 0.0, "dur": 250.0, ...}
        ]}
    """
    events = _events(timeline_of(result, instance), instance.name)
    lines = ",\n".join(json.dumps({"pid": 1, **event}) for event in events)
    return write_file(path, f'{{"traceEvents": [\n{lines}\n]}}\n')


def _events(bars: "Timeline", name: str) -> Iterator[dict[str, Any]]:
    """Yield the names of the process and its threads, and then the bars in order of start."""
    from planner.models.base.timeline import packed

    # Viewers count integer nanoseconds.
    nanoseconds_per_unit = bars.seconds * 1e9
    start_ns = (bars.start * nanoseconds_per_unit).round()
    end_ns = (bars.end * nanoseconds_per_unit).round()

    # Viewers drop an event that overlaps another of its thread. Each lane is therefore divided
    # into rows without overlaps, and each track, a pair (lane, row), becomes a thread.
    row_of_bar = packed(start_ns, end_ns, bars.lane)
    track_of_bar = list(zip(bars.lane.tolist(), row_of_bar.tolist(), strict=True))
    tracks = sorted(set(track_of_bar))
    thread_ids = {track: tid for tid, track in enumerate(tracks, _FIRST_THREAD_ID)}

    yield {"ph": "M", "name": "process_name", "args": {"name": name}}
    for (lane, _), tid in thread_ids.items():
        yield {"ph": "M", "tid": tid, "name": "thread_name", "args": {"name": bars.lanes[lane]}}
        yield {"ph": "M", "tid": tid, "name": "thread_sort_index", "args": {"sort_index": tid}}

    details = {key: values.tolist() for key, values in bars.details.items()}
    for bar in start_ns.argsort(kind="stable").tolist():
        yield {
            "ph": "X",
            "tid": thread_ids[track_of_bar[bar]],
            "name": bars.name(bar),
            "cat": bars.groups[bars.group[bar]],
            "ts": float(start_ns[bar]) / 1e3,
            "dur": float(end_ns[bar] - start_ns[bar]) / 1e3,
            "args": {key: values[bar] for key, values in details.items()},
        }
