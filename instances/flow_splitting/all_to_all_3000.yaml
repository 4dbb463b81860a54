# All-to-all of 3,000 ranks on a fabric that they do not fill: nine million flows, planned per pair
# of leaves.

problem: flow_splitting
schema_version: 2
name: all_to_all_3000
source: worked by hand

topology:
  kind: leaf_spine
  leaves: 4
  spines: 16
  hosts_per_leaf: 1024
  link_rate: 400 Gbit/s

workload:
  splitting: whole
  collective:
    operation: all_to_all
    algorithm: direct
    size: 3 GB
    ranks: 3000
