# Two devices become four: each keeps half of what it has, and the other halves go to the new ones.
# In rank order (`in_place`) device1 would drop everything it holds.

problem: checkpoint_resharding
schema_version: 2
name: two_to_four
source: Worked example, checked by hand

state: {parameters: 1e9}
layout:
  old: {kind: flat, shards: 2}
  new: {kind: flat, shards: 4}
devices: {old: 2, new: 4}
rates: {device_bandwidth: 50 GB/s, storage_bandwidth: 20 GB/s}
