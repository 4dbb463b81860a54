# Max-min fair sharing: two flows share the uplink of leaf0 and end at 8, the third ends at 2.

problem: flow_splitting
schema_version: 2
name: fluid
source: Worked example
units: normalised

topology: {kind: leaf_spine, leaves: 2, spines: 1, link_rate: 1, hosts_per_leaf: 2, nic_rate: 1}

workload:
  fluid: true
  flows:
    - {from: host0, to: host2, size: 4}
    - {from: host1, to: host3, size: 4}
    - {from: host2, to: host0, size: 2}
