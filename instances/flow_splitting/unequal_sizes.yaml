# Unsplittable flows on three links: longest first ends at 11, the optimum 5+4, 5+4, 3+3+3 at 9.

problem: flow_splitting
schema_version: 2
name: unequal_sizes
source: >-
  Worked example; worst case of longest-first for 3 machines (Graham: Bounds on Multiprocessing
  Timing Anomalies, SIAM Journal on Applied Mathematics 17, 1969)
units: normalised

topology:
  kind: leaf_spine
  leaves: 2
  spines: 3
  link_rate: 1

workload:
  splitting: whole
  flows:
    - {from: leaf0, to: leaf1, size: 5}
    - {from: leaf0, to: leaf1, size: 5}
    - {from: leaf0, to: leaf1, size: 4}
    - {from: leaf0, to: leaf1, size: 4}
    - {from: leaf0, to: leaf1, size: 3}
    - {from: leaf0, to: leaf1, size: 3}
    - {from: leaf0, to: leaf1, size: 3}
