# 147,456 devices in five levels: 3,920,000 ways to shard the three states without a secondary copy.

problem: hierarchical_sharding
schema_version: 2
name: five_levels
source: "Generated: fanouts 8, 9, 16, 32 and 4 with rates per device that fall outwards"
topology:
  kind: hierarchy
  levels:
    - {name: gpu, fanout: 8, unit_bandwidth: 450 GB/s}
    - {name: tray, fanout: 9, unit_bandwidth: 2000 GB/s}
    - {name: rack, fanout: 16, unit_bandwidth: 3600 GB/s}
    - {name: pod, fanout: 32, unit_bandwidth: 28800 GB/s}
    - {name: site, fanout: 4, unit_bandwidth: 460800 GB/s}
model: {parameters: 1e12, unit_parameters: 1e10}
training: {microbatches: 4}
policy: {secondary: false, keep: [false]}
limits: {memory: 96 GB}
