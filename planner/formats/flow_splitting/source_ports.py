"""For each queue pair, a UDP source port that ECMP hashes onto its planned path."""

# For example:
#
#     step,flow,name,qp,bytes,source,target,source_ip,target_ip,udp_source_port,path
#     0,0,,0,500000,host0,host4,10.0.0.1,10.0.0.5,49153,leaf0>spine0>leaf1

from planner.formats.format import Format

FORMAT = Format(
    name="source-ports",
    summary="The UDP source port that steers each queue pair onto its path, from probed paths.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.plans.queue_pairs:write_source_ports",
    check="planner.formats.flow_splitting.plans.queue_pairs:host_queue_pairs",
    options={
        "addresses": "file with a host and its IP address on each line; probing needs it",
        "probe": "`true` writes the pairs and ports to probe instead, as CSV (default: false)",
        "observations": "that table, with the switches or the uplink taken in the column `path`",
        "hash": "assumed without observations: `crc32` (IEEE 802.3, default) or `crc16` (CCITT)",
        "seed": "initial value of the CRC (default: 0)",
        "rotate": "bits the hash is rotated right for the core, and again to go down (default: 6)",
    },
    file_options=("addresses", "observations"),
)
