# All-to-all of 250 ranks, with unsplittable flows, on racks with spines of two generations: an edge
# colouring gives the faster spines twice as many messages at every rack at once.

problem: flow_splitting
schema_version: 1
name: all_to_all_two_speeds
source: worked by hand

topology:
  kind: leaf_spine
  leaves: 16
  spine_groups:
    - {count: 4, link_rate: 800 Gbit/s}
    - {count: 4, link_rate: 400 Gbit/s}
  hosts_per_leaf: 16

workload:
  splitting: whole
  collective:
    operation: all_to_all
    algorithm: direct
    size: 1 GB
    ranks: 250
