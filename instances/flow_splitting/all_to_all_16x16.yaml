# Every leaf sends 1 to each of 15 others over 16 uplinks: 15/16 with splitting.

problem: flow_splitting
schema_version: 2
name: all_to_all_16x16
source: Worked example
units: normalised

topology:
  kind: leaf_spine
  leaves: 16
  spines: 16
  link_rate: 1

workload:
  demands:
    uniform: 1
