"""HCCL's `MultiQpSrcPort.cfg`: a line `source,target=port,port` for each pair of addresses."""

from planner.formats.flow_splitting.source_ports import FORMAT as SOURCE_PORTS
from planner.formats.format import Format, Target

FORMAT = Format(
    name="hccl-ports",
    summary="HCCL's `MultiQpSrcPort.cfg`: the UDP source ports of each pair, from probed paths.",
    problems=("flow_splitting",),
    suffixes=(".cfg",),
    write="planner.formats.flow_splitting.plans.hccl:write",
    options={name: SOURCE_PORTS.options[name] for name in ("addresses", "probe", "observations")},
    file_options=SOURCE_PORTS.file_options,
    target=Target(program="HCCL", note="Follows CANN 8.5's manual; carried out with TCP only."),
)
