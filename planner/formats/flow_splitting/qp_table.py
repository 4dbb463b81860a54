"""One line per queue pair that a host's transport has to set up.

Every subflow is one queue pair. Sizes are rounded to bytes and add up to the message; a subflow
that rounds to zero is omitted.
"""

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
