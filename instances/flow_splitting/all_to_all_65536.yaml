# 4.3 billion flows of 1 KiB, which are never listed: spine (i + j) mod 64 for the
# pair of leaves (i, j), rotated by one per flow, loads every link equally.

problem: flow_splitting
schema_version: 2
name: all_to_all_65536
source: Generated

topology:
  kind: leaf_spine
  leaves: 1024
  spines: 64
  link_rate: 400 Gbit/s
  hosts_per_leaf: 64
  nic_rate: 400 Gbit/s
  latency: 500 ns

workload:
  startup: {ring_step: 0 s, network_step: 0 s}  # link latency alone, without NCCL's start-up
  collective:
    operation: all_to_all
    size: 64 MiB
