# From 512 devices to 4,096: each old shard is split into eight, and its device keeps one.

problem: checkpoint_resharding
schema_version: 2
name: half_a_thousand_to_four_thousand
source: Closed form, one piece in eight is kept

state: {parameters: 40960000000}
layout:
  old: {kind: flat, shards: 512}
  new: {kind: flat, shards: 4096}
devices: {old: 512, new: 4096, per_node: 8}
rates: {device_bandwidth: 25 GB/s, node_bandwidth: 100 GB/s, storage_bandwidth: 500 GB/s}
