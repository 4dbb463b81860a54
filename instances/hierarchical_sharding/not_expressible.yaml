# A model that is gathered as one unit. It fits in 48 GB with a sharded optimizer and replicated
# parameters, but FSDP2 shards all three states alike, and its buffers are then too large.

problem: hierarchical_sharding
schema_version: 2
name: not_expressible
source: Worked example
topology:
  kind: hierarchy
  levels:
    - {name: gpu, fanout: 4, unit_bandwidth: 100 GB/s}
    - {name: node, fanout: 4, unit_bandwidth: 50 GB/s}
model: {parameters: 10e9, unit_parameters: 10e9}
policy: {frameworks: [fsdp2]}
limits: {memory: 48 GB}
