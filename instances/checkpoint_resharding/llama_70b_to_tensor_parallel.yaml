# Llama 3 70B on 64 GPUs goes from fully sharded to 8-way tensor parallelism with 8-way ZeRO.
# Its 1.3 million rows of row-split tensors are sent as strided transfers.

problem: checkpoint_resharding
schema_version: 2
name: llama_70b_to_tensor_parallel
source: Worked example

cluster: {base: dgx_h100, nodes: 8, storage: {bandwidth: 20 GB/s}}
model: llama-3-70b
layout:
  old: {kind: parallel, data: 64, zero: true}
  new: {kind: parallel, tensor: 8, data: 8, zero: true}
