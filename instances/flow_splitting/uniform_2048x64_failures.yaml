# Four million flows between 2,048 leaves, with ten links down. leaf0 has lost two and is the
# bottleneck: it sends 2,047 units over 62 links.

problem: flow_splitting
schema_version: 2
name: uniform_2048x64_failures
source: Made up
units: normalised

topology:
  kind: leaf_spine
  leaves: 2048
  spines: 64
  link_rate: 1
  failed_links:
    - {leaf: leaf0, spine: spine0}
    - {leaf: leaf0, spine: spine1}
    - {leaf: leaf1, spine: spine2}
    - {leaf: leaf2, spine: spine3}
    - {leaf: leaf3, spine: spine4}
    - {leaf: leaf4, spine: spine5}
    - {leaf: leaf5, spine: spine6}
    - {leaf: leaf6, spine: spine7}
    - {leaf: leaf7, spine: spine8}
    - {leaf: leaf8, spine: spine9}

workload:
  demands: {uniform: 1}
