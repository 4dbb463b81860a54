study: 1
name: Which fabric keeps two jobs on time at the lowest price, if any spine may fail?
description: Two spines with double links. They need four more cables than three spines, but one switch less.
instance:
  problem: flow_splitting
  schema_version: 2
  name: two_tenants
  topology: {kind: leaf_spine, leaves: 4, spines: 4, hosts_per_leaf: 4, link_rate: 50 GB/s, nic_rate: 50 GB/s}
  workload:
    jobs:
      - {name: backup, flows: [{from: host12, to: host13, size: 500 GB}]}
      - {name: experts, collective: {operation: all_to_all, size: 60 GB, ranks: 12}}
axes:
  design:
    four spines: {}
    three spines: {topology.spines: 3}
    two spines: {topology.spines: 2}
    double links: {topology.spines: 2, topology.parallel_links: 2}
    large leaves: {topology.leaves: 2, topology.hosts_per_leaf: 8}
  failure: {scenario: single_spine_failures}
choose:
  minimise: {switches: 32000, cables: 1950}
  at_most: {job_times.experts: 2 s, switch_ports: 8}
