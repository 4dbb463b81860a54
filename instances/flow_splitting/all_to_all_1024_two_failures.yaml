# All-to-all of 1,024 GPUs with unsplittable flows, with a failed link at each of two leaves.

problem: flow_splitting
schema_version: 1
name: all_to_all_1024_two_failures
source: Worked example

topology:
  kind: leaf_spine
  leaves: 32
  spines: 16
  hosts_per_leaf: 32
  link_rate: 400 Gbit/s
  failed_links:
    - {leaf: leaf0, spine: spine0}
    - {leaf: leaf1, spine: spine3}

workload:
  splitting: whole
  collective:
    operation: all_to_all
    size: 1024 MB
