problem: rank_placement
schema_version: 1
name: six hosts with static routing
description: A target whose name ends in k is reached through spine k.

topology:
  kind: leaf_spine
  leaves: [a, b, c]
  spines: [s0, s1]
  hosts: {a: [a0, a1], b: [b0, b1], c: [c0, c1]}
  link_rate: 1 GB/s
  nic_rate: 1 GB/s
  forwarding:
    switches: [a, b, c, s0, s1]
    targets: [a0, a1, b0, b1, c0, c1]
    next_hop:
      - [0, 0, 3, 4, 3, 4]
      - [3, 4, 1, 1, 3, 4]
      - [3, 4, 3, 4, 2, 2]
      - [0, 0, 1, 1, 2, 2]
      - [0, 0, 1, 1, 2, 2]

workload:
  training: {pipeline: 2, data_size: 8 GB, pipeline_size: 1 GB}
