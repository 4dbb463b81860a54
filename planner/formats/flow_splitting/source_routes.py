"""One line per queue pair with the choice at every hop, for fabrics that follow source routes."""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.results.result import Result

FORMAT = Format(
    name="source-routes",
    summary="Source routes of the queue pairs: segment list, egress ports and path ID.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.source_routes:write",
)


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the table; a choice that a path does not come to is 0.

    `path_id` has the core in its high and the uplink in its low byte, as Ethereal packs them
    (arXiv 2407.00550); it is empty where one of them needs more.
    """
    from planner.formats.flow_splitting.plans.rows import queue_pairs, size_column

    fabric = instance.view.fabric
    if fabric is None:
        raise CapabilityError("a graph has no numbered ports; `qp-table` lists its paths")
    rows, planes = queue_pairs(instance, result.plan), 1 if fabric.port is None else fabric.lanes

    def cells() -> Iterator[tuple[object, ...]]:
        for row in rows:
            uplink, port = divmod(row.path_number, planes)
            packed = row.core << 8 | uplink if max(row.core, uplink) < 256 else None
            yield *row[:7], ">".join(row.path), port, uplink, row.core, row.lanes[1], packed

    head = ("step", "flow", "name", "qp", size_column(instance), "source", "target", "segments")
    return write_csv(path, (*head, "nic_port", "uplink", "core", "down_lane", "path_id"), cells())
