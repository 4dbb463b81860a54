# The same eight shards on the same eight devices, which the scheduler lists in another order.
# Nothing has to move, although keeping the rank order would move everything.

problem: checkpoint_resharding
schema_version: 2
name: renumbered
source: Worked example, checked by hand

state: {size: 84 GB}
layout:
  old: {kind: flat, shards: 8}
  new: {kind: flat, shards: 8}
devices:
  old: [n1g0, n1g1, n1g2, n1g3, n2g0, n2g1, n2g2, n2g3]
  new: [n2g0, n2g1, n2g2, n2g3, n1g0, n1g1, n1g2, n1g3]
  per_node: 4
rates: {device_bandwidth: 50 GB/s, node_bandwidth: 100 GB/s}
