# In which order should a training job use its nodes?
problem: rank_placement
schema_version: 2
name: 32 nodes on a tapered fabric

# `planner import ibnetdiscover DUMP --option workload=training --option problem=rank_placement`
# writes the topology of a real fabric, and with `--option tables=FILE` its forwarding tables.
topology:
  kind: leaf_spine
  leaves: 8
  spines: 2
  hosts_per_leaf: 6
  link_rate: 200 Gbit/s
  nic_rate: 400 Gbit/s

workload:
  training:
    hosts: "host[3-42]"   # the candidates
    nodes: 32
    pipeline: 4           # stages of 8 nodes
    # Bytes that one port sends per training step:
    data_size: 2 GB
    pipeline_size: 1 GB
    expert_group: 4
    expert_size: 24 GB

routing: adaptive   # or tables, which needs `topology.forwarding`
