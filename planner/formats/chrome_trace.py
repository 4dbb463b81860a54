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


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write a thread per lane and an event per bar; raises `CapabilityError` without a schedule."""
    events = _events(timeline_of(result, instance), instance.name)
    lines = ",\n".join(json.dumps({"pid": 1, **event}) for event in events)
    return write_file(path, f'{{"traceEvents": [\n{lines}\n]}}\n')


def _events(bars: "Timeline", name: str) -> Iterator[dict[str, Any]]:
    from planner.models.base.timeline import packed

    # Viewers count whole nanoseconds, and drop an event that overlaps another of its thread.
    start, end = ((times * (bars.seconds * 1e9)).round() for times in (bars.start, bars.end))
    tracks = list(zip(bars.lane.tolist(), packed(start, end, bars.lane).tolist(), strict=True))
    threads = {track: tid for tid, track in enumerate(sorted(set(tracks)), 2)}
    yield {"ph": "M", "name": "process_name", "args": {"name": name}}
    for (lane, _), tid in threads.items():
        yield {"ph": "M", "tid": tid, "name": "thread_name", "args": {"name": bars.lanes[lane]}}
        yield {"ph": "M", "tid": tid, "name": "thread_sort_index", "args": {"sort_index": tid}}
    details = {key: values.tolist() for key, values in bars.details.items()}
    for bar in start.argsort(kind="stable").tolist():
        yield {
            "ph": "X",
            "tid": threads[tracks[bar]],
            "name": bars.name(bar),
            "cat": bars.groups[bars.group[bar]],
            "ts": float(start[bar]) / 1e3,
            "dur": float(end[bar] - start[bar]) / 1e3,
            "args": {key: values[bar] for key, values in details.items()},
        }
