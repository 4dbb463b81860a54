# Two flows over a fast and two slow links: one is not split, the other is split in half.

problem: flow_splitting
schema_version: 2
name: equal_parts_unequal_links
source: Worked example
units: normalised

topology:
  kind: leaf_spine
  leaves: 2
  spine_groups:
    - {count: 1, link_rate: 2}
    - {count: 2, link_rate: 1}

workload:
  splitting: equal
  flows:
    - {from: leaf0, to: leaf1, size: 2}
    - {from: leaf0, to: leaf1, size: 2}
