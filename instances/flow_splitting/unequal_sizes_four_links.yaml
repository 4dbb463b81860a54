# Unsplittable flows on four links: longest first ends at 15, the optimum 7+5, 7+5, 6+6, 4+4+4 at 12,
# which is the worst ratio 4/3 - 1/(3 s) of longest-first for s = 4.

problem: flow_splitting
schema_version: 2
name: unequal_sizes_four_links
source: >-
  Worked example; worst case of longest-first for 4 machines (Graham: Bounds on Multiprocessing
  Timing Anomalies, SIAM Journal on Applied Mathematics 17, 1969)
units: normalised

topology:
  kind: leaf_spine
  leaves: 2
  spines: 4
  link_rate: 1

workload:
  splitting: whole
  flows:
    - {from: leaf0, to: leaf1, size: 7}
    - {from: leaf0, to: leaf1, size: 7}
    - {from: leaf0, to: leaf1, size: 6}
    - {from: leaf0, to: leaf1, size: 6}
    - {from: leaf0, to: leaf1, size: 5}
    - {from: leaf0, to: leaf1, size: 5}
    - {from: leaf0, to: leaf1, size: 4}
    - {from: leaf0, to: leaf1, size: 4}
    - {from: leaf0, to: leaf1, size: 4}
