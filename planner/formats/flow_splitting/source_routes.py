"""One line per queue pair with the choice at every hop, for fabrics that follow source routes."""

# For example:
#
#     step,flow,name,qp,bytes,source,target,segments,nic_port,uplink,core,down_lane,path_id
#     0,0,,0,500000,host0,host4,leaf0>spine1>leaf1,0,1,0,0,1

from planner.formats.format import Format

FORMAT = Format(
    name="source-routes",
    summary="Source routes of the queue pairs: segment list, egress ports and path ID.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.plans.queue_pairs:write_source_routes",
)
