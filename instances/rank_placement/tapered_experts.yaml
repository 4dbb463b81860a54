problem: rank_placement
schema_version: 1
name: expert groups on a tapered fabric
description: The leaves have 2, 4, 4, 4 and 2 free nodes, so the order by leaf divides every expert group.

topology:
  kind: leaf_spine
  leaves: 5
  spines: 2
  hosts_per_leaf: 4
  link_rate: 12.5 GB/s
  nic_rate: 50 GB/s

workload:
  training:
    hosts: "host[2-17]"
    expert_group: 4
    expert_size: 30 GB
