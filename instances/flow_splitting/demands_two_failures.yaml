# Demands of different sizes after two links have failed: only unequal subflows let the leaf
# that sends most fill both links that it has left.

problem: flow_splitting
schema_version: 2
name: demands_two_failures
source: worked by hand
units: normalised

topology:
  kind: leaf_spine
  leaves: 4
  spines: 3
  link_rate: 1
  failed_links:
    - {leaf: leaf0, spine: spine2}
    - {leaf: leaf1, spine: spine1}

workload:
  splitting: free
  demands:
    matrix:
      - [0, 7, 7, 1]
      - [5, 0, 9, 8]
      - [7, 5, 0, 8]
      - [6, 4, 9, 0]
