# Llama 3 70B on 64 GPUs goes from fully sharded to 8-way tensor parallelism with 8-way ZeRO.
# Its 1.3 million rows of row-split tensors are sent as strided transfers.

problem: checkpoint_resharding
schema_version: 1
name: llama_70b_to_tensor_parallel
source: Tensor shapes of Llama 3 70B; the rates are examples

state:
  layers: 80
  tensors:
    - {name: embedding, shape: [128256, 8192], split: vocabulary, place: first}
    - {name: norms, shape: [2, 8192]}
    - {name: q, shape: [8192, 8192], split: column}
    - {name: kv, shape: [2048, 8192], split: column, parts: 2}
    - {name: o, shape: [8192, 8192], split: row}
    - {name: up, shape: [57344, 8192], split: column, parts: 2}
    - {name: down, shape: [8192, 28672], split: row}
    - {name: norm, shape: [8192], place: last}
    - {name: head, shape: [128256, 8192], split: vocabulary, place: last}
layout:
  old: {kind: parallel, data: 64, zero: true}
  new: {kind: parallel, tensor: 8, data: 8, zero: true}
devices: {old: 64, new: 64, per_node: 8}
rates: {device_bandwidth: 450 GB/s, node_bandwidth: 400 GB/s}
