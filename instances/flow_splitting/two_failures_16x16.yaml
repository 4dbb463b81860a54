# Two failed links on two leaves and two spines: still 1, while equal splitting over the
# surviving paths is slightly above it.

problem: flow_splitting
schema_version: 2
name: two_failures_16x16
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

workload:
  demands:
    uniform: 1
