"""A schedule as a picture."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.timelines import PROBLEMS, timeline_of
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

NAMED_LANES = 300
"""Rows up to which the chart grows; a file of its own may be taller than a plot in a report."""

FORMAT = Format(
    name="gantt-svg",
    summary="A Gantt chart of the whole schedule, with one row per activity, qubit or device.",
    problems=PROBLEMS,
    suffixes=(".svg",),
    write="planner.formats.gantt_svg:write",
    check="planner.formats.timelines:timeline_of",
    options={"title": "title of the chart (default: the instance name and the method)"},
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the picture; raises `CapabilityError` without a schedule."""
    from planner.pictures.gantt import gantt
    from planner.pictures.picture import Picture
    from planner.pictures.style import canvas, styled

    bars = timeline_of(result, instance)
    with styled():
        figure, (axes,) = canvas(rows=min(len(bars.lanes), NAMED_LANES), width=10)
        gantt(axes, bars)

    title = options.text("title", f"{result.instance.name}: {result.method}")
    return write_file(path, Picture("gantt", title, "", figure).file("svg"))
