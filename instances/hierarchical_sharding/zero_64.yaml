# The memory example of the ZeRO paper: 7.5 billion parameters on 64 devices.

problem: hierarchical_sharding
schema_version: 2
name: zero_64
source: "ZeRO (arXiv 1910.02054), figure 1"
topology:
  kind: hierarchy
  levels:
    - {name: gpu, fanout: 16, unit_bandwidth: 150 GB/s}
    - {name: node, fanout: 4, unit_bandwidth: 100 GB/s}
model: {parameters: 7.5e9, unit_parameters: 0}
limits: {memory: 32 GB}
