"""One line per queue pair that a host's transport has to set up.

Every subflow is one queue pair. Sizes are rounded to bytes and add up to the message; a subflow
that rounds to zero is omitted.
"""

# On a leaf-spine fabric, where a lane is one of the parallel links between a leaf and a spine:
#
#     step,flow,name,qp,bytes,source,target,leaf,spine,target_leaf,up_lane,down_lane
#     0,0,,0,500000,host0,host4,leaf0,spine0,leaf1,0,0

from planner.formats.format import Format

FORMAT = Format(
    name="qp-table",
    summary="The queue pairs of each host: bytes, and leaf, spine and parallel link or path.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.plans.queue_pairs:write_qp_table",
    options={
        "udp_base": (
            "UDP source port of path 0, for fabrics that select the uplink by source port; adds "
            "a column with base + spine x parallel links + lane (default: no such column)"
        )
    },
)
