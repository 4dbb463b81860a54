# Three failed links, two of them at leaf 0, which sends 15 over 14 uplinks: 15/14.

problem: flow_splitting
schema_version: 2
name: three_failures_16x16
source: Worked example
units: normalised

topology:
  kind: leaf_spine
  leaves: 16
  spines: 16
  link_rate: 1
  failed_links:
    - {leaf: leaf0, spine: spine0}
    - {leaf: leaf1, spine: spine1}
    - {leaf: leaf0, spine: spine2}

workload:
  demands:
    uniform: 1
