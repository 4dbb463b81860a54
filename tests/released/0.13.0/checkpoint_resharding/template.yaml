# Reshard training state to another layout or number of devices, moving the fewest bytes.
#   planner check FILE    validates the file
#   planner solve FILE    finds the best plan
# `planner schema checkpoint_resharding` lists every field.
problem: checkpoint_resharding
schema_version: 2
name: two_to_four
description: Reshard the optimiser state of Llama 3 8B from 2 GPUs to 4.

model: llama-3-8b             # or {file: config.json}
# job: {optimizer_bytes: 12}  # per parameter: fp32 weight and both Adam moments
# In place of `model`:
# state:
#   parameters: 7e9           # or `size: 84 GB`; or, for parallel layouts, `layers` and `tensors`
#   layers: 32
#   tensors:
#     - {name: embedding, shape: [50257, 1024], split: vocabulary, place: first}
#     - {name: up, shape: [4096, 1024], split: column}      # `parts: 2` for fused projections
#     - {name: down, shape: [1024, 4096], split: row}
#     - {name: norm, shape: [1024]}                         # replicated

layout:
  old:
    kind: flat                # equal shards (ZeRO, FSDP)
    shards: 2
    # replicas: 2             # replicas of every shard
  new:
    kind: flat
    shards: 4
    # kind: parallel          # ranks of tensor, pipeline and data parallelism
    # tensor: 8
    # pipeline: 4
    # data: 2
    # zero: true              # data-parallel ranks shard their state instead of replicating it
    # vocabulary_multiple: 128   # rows are padded to a multiple of this times `tensor`
    # kind: ranges            # any ranges of parameters
    # ranges: [{shard: 0, start: 0, stop: 1000}]
    # table: {file: ranges.csv}  # columns shard,start,stop

cluster:                      # or {file: site.yaml}; the old shards are on its first GPUs
  pools:
    - {name: gpu, nodes: 2, gpus_per_node: 2, gpu: H100-80G, nics: [{fabric: ib, profile: NDR, count: 2}]}
  storage: {bandwidth: 20 GB/s}   # for the comparison with a converted checkpoint
# devices: {old: [gpu-1]}     # other hosts for either layout

# Instead of `cluster`; an omitted bandwidth is unlimited:
# devices: {old: 2, new: 4, per_node: 2}   # numbers, or lists of names
# rates: {device_bandwidth: 50 GB/s, node_bandwidth: 100 GB/s, storage_bandwidth: 20 GB/s}
