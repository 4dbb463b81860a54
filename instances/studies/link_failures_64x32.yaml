study: 1
name: What does one failed link cost on a fabric of 64 leaves and 32 spines?
description: Losing any one of the 2,048 links adds 3.2 % to the completion time, because its leaf has 31 uplinks instead of 32.
instance:
  problem: flow_splitting
  schema_version: 2
  name: fabric_64x32
  topology: {kind: leaf_spine, leaves: 64, spines: 32, link_rate: 400 Gbit/s}
  workload: {demands: {uniform: 64 MB}}
axes:
  failure: {scenario: single_link_failures}
baseline: {failure: none}
