"""A schedule as one line per bar, for Gantt charts."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.timelines import PROBLEMS, timeline_of
from planner.models.base.measures import unit_name

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="gantt-csv",
    summary=(
        "The start and end of every interval of a schedule, such as an activity or a qubit "
        "reservation."
    ),
    problems=PROBLEMS,
    suffixes=(".csv",),
    write="planner.formats.gantt_csv:write",
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the schedule in order of starts; raises `CapabilityError` where there is none.

    Each line is a bar of the chart. It begins with the bar's lane, the resource that it occupies:

        stage,start,end,name,start [s],end [s]
        stage 0,0.0,0.25,F0,0.0,0.25
    """
    bars = timeline_of(result, instance)
    columns = {
        bars.lane_kind: [bars.lanes[lane] for lane in bars.lane],
        "start": bars.start.tolist(),
        "end": bars.end.tolist(),
    }
    if bars.group_kind is not None:
        columns[bars.group_kind] = [bars.groups[group] for group in bars.group]
    if bars.labels is not None:
        columns["name"] = list(bars.labels)
    columns |= {name: values.tolist() for name, values in bars.details.items()}

    start_column = list(columns).index("start")
    rows = sorted(zip(*columns.values(), strict=True), key=lambda row: row[start_column])

    unit = unit_name(bars.unit)
    if unit == "1":  # The times are plain numbers.
        return write_csv(path, columns, rows)
    return write_csv(path, columns, rows, units={"start": unit, "end": unit})
