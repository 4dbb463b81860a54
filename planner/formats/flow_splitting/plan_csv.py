"""One line per subflow: its flow, size and path.

Aggregated plans are expanded flow by flow, with the same splits as in the evaluation. A rule
that covers billions of flows is too large to expand; export it as `plan-json`. A hashed flow has
one line per queue pair, with `ECMP` in place of the spine.

Where a graph or a two-tier fabric has parallel links, the further column `lanes` says which one
each hop takes, as in `0>1`. The working links between two nodes count from 0, as in `link-loads`.
"""

# For a flow that is split over two spines:
#
#     step,flow,name,part,bytes,from,to,path
#     0,0,,0,500000.0,host0,host4,leaf0>spine0>leaf1
#     0,0,,1,500000.0,host0,host4,leaf0>spine1>leaf1

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.results.result import Result

FORMAT = Format(
    name="plan-csv",
    summary="The size and path of every subflow, one per row.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.plan_csv:write",
)


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the subflows; sizes are exact, in bytes, bytes per second or the normalised unit.

    Traffic that stays below its leaf has no line, unless the plan chooses its ports.
    """
    from planner.formats.flow_splitting.plans.rows import (
        PartRow,
        has_parallel_links,
        size_column,
        traffic_rows,
    )

    rows = traffic_rows(instance, result.plan)
    head = ["step", "flow", "name", "part", size_column(instance), "from", "to", "path"]
    has_lanes = has_parallel_links(instance)
    if has_lanes:
        head.append("lanes")

    def cells(row: PartRow) -> list[object]:
        route = [">".join(row.path)]
        if has_lanes:
            route.append(">".join(map(str, row.lanes)))
        return [row.step, row.flow, row.name, row.part, row.size, row.source, row.target, *route]

    return write_csv(path, head, map(cells, rows))
