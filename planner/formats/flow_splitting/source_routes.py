"""One line per queue pair with the choice at every hop, for fabrics that follow source routes."""

from planner.formats.format import Format

FORMAT = Format(
    name="source-routes",
    summary="Source routes of the queue pairs: segment list, egress ports and path ID.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.plans.queue_pairs:write_source_routes",
)
