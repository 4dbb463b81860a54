# A ring all-reduce: 510 equal steps, in each of which one flow leaves every leaf.

problem: flow_splitting
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: ring_all_reduce_256
source: >-
  Fabric of Addanki, Goyal, Marinos, Schmid: Ethereal, arXiv 2407.00550 (16 leaves, 16 spines,
  256 GPUs, 400 Gbit/s and 500 ns per link)

topology:
  kind: leaf_spine
  leaves: 16
  spines: 16
  link_rate: 400 Gbit/s
  hosts_per_leaf: 16
  nic_rate: 400 Gbit/s
  latency: 500 ns

workload:
  software_overhead: 2 us
  collective:
    operation: all_reduce
    algorithm: ring
    size: 16 MB
