# Messages of 5 to 9 units, all unsplittable, two or three on each link: tabu search reaches the
# bound.

problem: flow_splitting
schema_version: 2
name: whole_flows_eight_spines
source: Generated; each leaf sends to those that 18 random permutations name, sizes drawn evenly
units: normalised

topology:
  kind: leaf_spine
  leaves: 8
  spines: 8
  link_rate: 1

workload:
  splitting: whole
  flows:
    - {from: leaf0, to: leaf1, size: 6}
    - {from: leaf1, to: leaf4, size: 6}
    - {from: leaf2, to: leaf6, size: 7}
    - {from: leaf3, to: leaf5, size: 8}
    - {from: leaf4, to: leaf2, size: 5}
    - {from: leaf5, to: leaf0, size: 8}
    - {from: leaf6, to: leaf7, size: 7}
    - {from: leaf7, to: leaf3, size: 8}
    - {from: leaf0, to: leaf7, size: 9}
    - {from: leaf1, to: leaf0, size: 5}
    - {from: leaf5, to: leaf1, size: 6}
    - {from: leaf7, to: leaf5, size: 5}
    - {from: leaf0, to: leaf3, size: 5}
    - {from: leaf1, to: leaf5, size: 6}
    - {from: leaf2, to: leaf4, size: 6}
    - {from: leaf3, to: leaf1, size: 5}
    - {from: leaf4, to: leaf6, size: 8}
    - {from: leaf5, to: leaf7, size: 5}
    - {from: leaf6, to: leaf0, size: 6}
    - {from: leaf7, to: leaf2, size: 5}
    - {from: leaf0, to: leaf7, size: 9}
    - {from: leaf1, to: leaf5, size: 7}
    - {from: leaf2, to: leaf6, size: 9}
    - {from: leaf3, to: leaf1, size: 6}
    - {from: leaf5, to: leaf2, size: 5}
    - {from: leaf6, to: leaf3, size: 6}
    - {from: leaf7, to: leaf0, size: 7}
    - {from: leaf0, to: leaf7, size: 5}
    - {from: leaf1, to: leaf3, size: 9}
    - {from: leaf2, to: leaf4, size: 6}
    - {from: leaf3, to: leaf6, size: 6}
    - {from: leaf4, to: leaf0, size: 8}
    - {from: leaf6, to: leaf1, size: 6}
    - {from: leaf7, to: leaf2, size: 9}
    - {from: leaf0, to: leaf7, size: 8}
    - {from: leaf1, to: leaf5, size: 7}
    - {from: leaf2, to: leaf0, size: 6}
    - {from: leaf3, to: leaf6, size: 7}
    - {from: leaf4, to: leaf3, size: 6}
    - {from: leaf5, to: leaf2, size: 5}
    - {from: leaf6, to: leaf4, size: 7}
    - {from: leaf7, to: leaf1, size: 6}
    - {from: leaf0, to: leaf2, size: 8}
    - {from: leaf1, to: leaf6, size: 6}
    - {from: leaf2, to: leaf4, size: 7}
    - {from: leaf3, to: leaf0, size: 8}
    - {from: leaf4, to: leaf1, size: 7}
    - {from: leaf6, to: leaf3, size: 5}
    - {from: leaf0, to: leaf1, size: 5}
    - {from: leaf1, to: leaf4, size: 6}
    - {from: leaf2, to: leaf0, size: 5}
    - {from: leaf3, to: leaf7, size: 9}
    - {from: leaf4, to: leaf6, size: 6}
    - {from: leaf5, to: leaf3, size: 9}
    - {from: leaf6, to: leaf2, size: 9}
    - {from: leaf7, to: leaf5, size: 8}
    - {from: leaf0, to: leaf5, size: 9}
    - {from: leaf1, to: leaf4, size: 5}
    - {from: leaf2, to: leaf7, size: 7}
    - {from: leaf3, to: leaf6, size: 5}
    - {from: leaf4, to: leaf2, size: 8}
    - {from: leaf5, to: leaf1, size: 5}
    - {from: leaf6, to: leaf0, size: 8}
    - {from: leaf7, to: leaf3, size: 7}
    - {from: leaf0, to: leaf7, size: 6}
    - {from: leaf1, to: leaf0, size: 9}
    - {from: leaf2, to: leaf5, size: 6}
    - {from: leaf3, to: leaf4, size: 9}
    - {from: leaf4, to: leaf1, size: 7}
    - {from: leaf5, to: leaf6, size: 6}
    - {from: leaf6, to: leaf2, size: 6}
    - {from: leaf7, to: leaf3, size: 5}
    - {from: leaf0, to: leaf7, size: 8}
    - {from: leaf1, to: leaf6, size: 9}
    - {from: leaf2, to: leaf1, size: 7}
    - {from: leaf3, to: leaf4, size: 8}
    - {from: leaf4, to: leaf2, size: 8}
    - {from: leaf5, to: leaf0, size: 9}
    - {from: leaf6, to: leaf3, size: 6}
    - {from: leaf7, to: leaf5, size: 6}
    - {from: leaf0, to: leaf3, size: 9}
    - {from: leaf1, to: leaf2, size: 6}
    - {from: leaf2, to: leaf4, size: 8}
    - {from: leaf3, to: leaf7, size: 6}
    - {from: leaf4, to: leaf1, size: 9}
    - {from: leaf5, to: leaf6, size: 6}
    - {from: leaf6, to: leaf5, size: 9}
    - {from: leaf7, to: leaf0, size: 9}
    - {from: leaf0, to: leaf2, size: 7}
    - {from: leaf1, to: leaf0, size: 6}
    - {from: leaf2, to: leaf1, size: 6}
    - {from: leaf3, to: leaf6, size: 6}
    - {from: leaf4, to: leaf7, size: 5}
    - {from: leaf5, to: leaf3, size: 7}
    - {from: leaf6, to: leaf4, size: 9}
    - {from: leaf7, to: leaf5, size: 6}
    - {from: leaf0, to: leaf3, size: 7}
    - {from: leaf1, to: leaf4, size: 5}
    - {from: leaf2, to: leaf6, size: 7}
    - {from: leaf3, to: leaf1, size: 7}
    - {from: leaf4, to: leaf7, size: 6}
    - {from: leaf5, to: leaf2, size: 9}
    - {from: leaf6, to: leaf5, size: 8}
    - {from: leaf7, to: leaf0, size: 7}
    - {from: leaf0, to: leaf5, size: 9}
    - {from: leaf1, to: leaf3, size: 5}
    - {from: leaf2, to: leaf4, size: 8}
    - {from: leaf3, to: leaf1, size: 9}
    - {from: leaf4, to: leaf0, size: 5}
    - {from: leaf5, to: leaf6, size: 6}
    - {from: leaf6, to: leaf2, size: 8}
    - {from: leaf0, to: leaf6, size: 5}
    - {from: leaf1, to: leaf3, size: 8}
    - {from: leaf2, to: leaf1, size: 5}
    - {from: leaf3, to: leaf7, size: 6}
    - {from: leaf4, to: leaf2, size: 8}
    - {from: leaf5, to: leaf0, size: 8}
    - {from: leaf6, to: leaf4, size: 6}
    - {from: leaf7, to: leaf5, size: 5}
    - {from: leaf0, to: leaf2, size: 7}
    - {from: leaf1, to: leaf0, size: 7}
    - {from: leaf2, to: leaf6, size: 8}
    - {from: leaf3, to: leaf4, size: 8}
    - {from: leaf4, to: leaf1, size: 9}
    - {from: leaf5, to: leaf7, size: 5}
    - {from: leaf6, to: leaf5, size: 7}
    - {from: leaf7, to: leaf3, size: 7}
    - {from: leaf0, to: leaf3, size: 6}
    - {from: leaf2, to: leaf5, size: 9}
    - {from: leaf3, to: leaf6, size: 7}
    - {from: leaf5, to: leaf7, size: 5}
    - {from: leaf6, to: leaf0, size: 6}
    - {from: leaf7, to: leaf2, size: 7}
