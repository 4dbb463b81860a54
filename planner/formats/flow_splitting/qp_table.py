"""One line per queue pair that a host's transport has to set up.

Every subflow is one queue pair. Sizes are rounded to bytes and add up to the message; a subflow
that rounds to zero is omitted.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.formats.flow_splitting.plans.rows import PartRow
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.results.result import Result

FORMAT = Format(
    name="qp-table",
    summary=(
        "The queue pairs of each host: bytes, leaf, spine and parallel link, or the path in "
        "a graph."
    ),
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.qp_table:write",
    options={
        "udp_base": (
            "UDP source port of path 0, for fabrics that select the uplink by source port; adds "
            "a column with base + spine x parallel links + lane (default: no such column)"
        )
    },
)


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the table; lanes count the parallel links between a leaf and a spine."""
    from planner.formats.flow_splitting.plans.rows import queue_pairs, size_column

    fabric = instance.view.fabric
    is_fabric = fabric is not None and not fabric.is_tiered
    rows = queue_pairs(instance, result.plan)
    base = _port_base(instance, options)
    head = ["step", "flow", "name", "qp", size_column(instance), "source", "target"]
    head += ["leaf", "spine", "target_leaf"] if is_fabric else ["path"]
    head += ["up_lane", "down_lane"] if fabric else []
    head += ["udp_source_port"] if base is not None else []

    def cells(row: "PartRow") -> tuple[object, ...]:
        size = int(row.size) if float(row.size).is_integer() else row.size
        path = row.path if is_fabric else (">".join(row.path),)
        port = () if base is None else (base + row.path_number,)
        return (
            *row[:4],
            size,
            row.source,
            row.target,
            *path,
            *(row.lanes if fabric else ()),
            *port,
        )

    return write_csv(path, head, map(cells, rows))


def _port_base(instance: "FlowSplitting", options: Options) -> int | None:
    if "udp_base" not in options:
        return None
    fabric = instance.view.fabric
    if fabric is None:
        fix = "Omit the option: on a graph, a port does not identify a path."
        raise options.refuse("udp_base", "the instance is a graph", fix)
    if fabric.is_tiered:
        raise options.refuse("udp_base", "a path has several choices", "Export `source-ports`.")
    most = 65_536 - fabric.spines * fabric.lanes
    return options.whole("udp_base", 0, least=1, most=most)
