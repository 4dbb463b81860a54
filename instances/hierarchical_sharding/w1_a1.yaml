# Four devices in two pairs and a billion parameters, small enough to check by hand. An all-gather
# of all 2 GB takes 2/100 (1 - 1/2) + 1/10 (1 - 1/2) = 0.06 s; one micro-batch per step.

problem: hierarchical_sharding
schema_version: 2
name: w1_a1
source: Worked example
topology:
  kind: hierarchy
  levels:
    - {name: pair, fanout: 2, unit_bandwidth: 100 GB/s}
    - {name: node, fanout: 2, unit_bandwidth: 20 GB/s}
model: {parameters: 1e9, unit_parameters: 0}
training: {microbatches: 1}
limits: {memory: 16 GB}
