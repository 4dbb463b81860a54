# Per-layer shardings on a cluster with too many candidates per layer. The three outer levels have
# the same bandwidth per device, so groups of consecutive ranks are not optimal.

problem: hierarchical_sharding
schema_version: 2
name: five_levels_mixed
source: "Generated: fanouts 8, 9, 16, 32 and 4 with equal rates per device at the outer levels"
topology:
  kind: hierarchy
  levels:
    - {name: gpu, fanout: 8, unit_bandwidth: 450 GB/s}
    - {name: tray, fanout: 9, unit_bandwidth: 400 GB/s}
    - {name: rack, fanout: 16, unit_bandwidth: 3600 GB/s}
    - {name: pod, fanout: 32, unit_bandwidth: 57600 GB/s}
    - {name: site, fanout: 4, unit_bandwidth: 1843200 GB/s}
model:
  classes:
    - {name: layer, count: 100, parameters: 9.9e9}
    - {name: embedding, parameters: 1e10}
training: {microbatches: 4}
policy: {mixed: true}
limits: {memory: 96 GB}
