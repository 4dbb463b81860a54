# Two flows, three spines: four subflows of unequal size balance the links, not six.
# The least number of subflows at perfect balance is n + s - gcd(n, s) = 2 + 3 - 1 = 4.

problem: flow_splitting
schema_version: 2
name: two_flows_three_spines
source: Worked example; wrap-around rule of McNaughton (Management Science 6, 1959)
units: normalised

topology:
  kind: leaf_spine
  leaves: 2
  spines: 3
  link_rate: 1
  hosts_per_leaf: 2

workload:
  splitting: free
  flows:
    - {name: A, from: host0, to: host2, size: 1}
    - {name: B, from: host1, to: host3, size: 1}
