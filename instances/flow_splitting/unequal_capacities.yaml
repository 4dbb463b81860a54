# Five equal flows over links of rates 2, 2, 1, 1: 5/6 with eight subflows, 1 without splitting.
# No proper subset of flows and links balances exactly, so 5 + 4 - 1 = 8 subflows are needed.

problem: flow_splitting
schema_version: 2
name: unequal_capacities
source: Worked example; wrap-around rule of McNaughton (Management Science 6, 1959)
units: normalised

topology:
  kind: leaf_spine
  leaves: 2
  spine_groups:
    - {count: 2, link_rate: 2}
    - {count: 2, link_rate: 1}

workload:
  splitting: free
  flows:
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
