# Unsplittable messages of 20 to 40 units. The counting bound is 79, and only an exact search shows
# that no plan takes less than 84.

problem: flow_splitting
schema_version: 2
name: whole_flows_four_spines
source: Generated; each leaf sends to the leaves of 10 random permutations, with uniform sizes
units: normalised

topology:
  kind: leaf_spine
  leaves: 8
  spines: 4
  link_rate: 1

workload:
  splitting: whole
  flows:
    - {from: leaf1, to: leaf7, size: 23}
    - {from: leaf2, to: leaf3, size: 21}
    - {from: leaf3, to: leaf2, size: 36}
    - {from: leaf4, to: leaf5, size: 39}
    - {from: leaf5, to: leaf6, size: 32}
    - {from: leaf6, to: leaf1, size: 32}
    - {from: leaf7, to: leaf4, size: 36}
    - {from: leaf0, to: leaf6, size: 38}
    - {from: leaf1, to: leaf5, size: 21}
    - {from: leaf2, to: leaf4, size: 33}
    - {from: leaf4, to: leaf1, size: 29}
    - {from: leaf5, to: leaf2, size: 27}
    - {from: leaf6, to: leaf7, size: 37}
    - {from: leaf7, to: leaf0, size: 34}
    - {from: leaf0, to: leaf1, size: 31}
    - {from: leaf1, to: leaf7, size: 30}
    - {from: leaf2, to: leaf4, size: 26}
    - {from: leaf3, to: leaf5, size: 25}
    - {from: leaf4, to: leaf2, size: 25}
    - {from: leaf5, to: leaf6, size: 36}
    - {from: leaf6, to: leaf3, size: 28}
    - {from: leaf7, to: leaf0, size: 40}
    - {from: leaf0, to: leaf4, size: 34}
    - {from: leaf2, to: leaf5, size: 40}
    - {from: leaf3, to: leaf7, size: 25}
    - {from: leaf4, to: leaf3, size: 22}
    - {from: leaf5, to: leaf2, size: 34}
    - {from: leaf6, to: leaf0, size: 24}
    - {from: leaf7, to: leaf6, size: 20}
    - {from: leaf0, to: leaf1, size: 21}
    - {from: leaf1, to: leaf4, size: 22}
    - {from: leaf2, to: leaf6, size: 35}
    - {from: leaf4, to: leaf5, size: 38}
    - {from: leaf5, to: leaf2, size: 26}
    - {from: leaf6, to: leaf7, size: 21}
    - {from: leaf7, to: leaf0, size: 21}
    - {from: leaf0, to: leaf7, size: 30}
    - {from: leaf1, to: leaf4, size: 33}
    - {from: leaf2, to: leaf1, size: 22}
    - {from: leaf3, to: leaf0, size: 39}
    - {from: leaf4, to: leaf3, size: 32}
    - {from: leaf7, to: leaf2, size: 34}
    - {from: leaf0, to: leaf4, size: 36}
    - {from: leaf1, to: leaf0, size: 39}
    - {from: leaf3, to: leaf1, size: 34}
    - {from: leaf4, to: leaf7, size: 38}
    - {from: leaf7, to: leaf3, size: 36}
    - {from: leaf0, to: leaf5, size: 34}
    - {from: leaf1, to: leaf4, size: 29}
    - {from: leaf2, to: leaf3, size: 29}
    - {from: leaf3, to: leaf0, size: 20}
    - {from: leaf4, to: leaf1, size: 34}
    - {from: leaf5, to: leaf6, size: 28}
    - {from: leaf6, to: leaf7, size: 21}
    - {from: leaf7, to: leaf2, size: 28}
    - {from: leaf0, to: leaf1, size: 24}
    - {from: leaf1, to: leaf0, size: 32}
    - {from: leaf2, to: leaf3, size: 34}
    - {from: leaf3, to: leaf6, size: 23}
    - {from: leaf4, to: leaf2, size: 23}
    - {from: leaf5, to: leaf7, size: 36}
    - {from: leaf6, to: leaf5, size: 30}
    - {from: leaf7, to: leaf4, size: 23}
    - {from: leaf0, to: leaf3, size: 38}
    - {from: leaf1, to: leaf0, size: 20}
    - {from: leaf2, to: leaf1, size: 21}
    - {from: leaf3, to: leaf7, size: 27}
    - {from: leaf4, to: leaf2, size: 35}
    - {from: leaf5, to: leaf4, size: 37}
    - {from: leaf6, to: leaf5, size: 32}
    - {from: leaf7, to: leaf6, size: 37}
