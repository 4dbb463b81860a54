# Both levels give a device 100 GB/s. Sharding over the outer level alone is then as good as over
# the inner one, and groups of consecutive ranks miss the best plan.

problem: hierarchical_sharding
schema_version: 2
name: flat_3x8
source: Worked example
topology:
  kind: hierarchy
  levels:
    - {name: node, fanout: 3, unit_bandwidth: 100 GB/s}
    - {name: rack, fanout: 8, unit_bandwidth: 300 GB/s}
model: {parameters: 24e9, unit_parameters: 0}
training: {microbatches: 8}
limits: {memory: 60 GB}
