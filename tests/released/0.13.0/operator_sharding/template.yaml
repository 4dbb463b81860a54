# Choose how every tensor of a model is sharded on a device mesh (DP, TP, SP, EP, FSDP).
problem: operator_sharding
schema_version: 2
name: LLaMA-3 8B on four nodes

cluster: {base: dgx_h100, nodes: 4}   # or {file: site.yaml}; the mesh is nodes x GPUs
model: llama-3-8b                     # or {file: config.json}
job: {sequence: 4096, global_batch: 32}

training: {recompute: none}           # or `layer`; `training: null` for inference

# pin: {w_head: [B, S1], attention_*: [b, b]}   # one entry per mesh dimension
# policy: {frameworks: [dtensor]}               # only plans these can run

# `planner check --expanded` shows the problem's own fields. In place of `cluster`:
# topology:
#   dimensions:                # slowest first; bandwidth is what one device sends while all do
#     - {name: node, size: 4, bandwidth: 50 GB/s, latency: 10 us}
#     - {name: gpu, size: 8, bandwidth: 400 GB/s, latency: 2 us}
#   device: {compute: 400 TFLOP/s, memory_bandwidth: 3 TB/s}   # achieved, not peak
# limits: {memory: 80 GB}      # per device
#
# In place of `model` and `job`: `moe`, `gnn`, or a graph of your own:
# model:
#   axes: {t: 16000, h: 1000, f: 4000}
#   inputs: {x: th}
#   parameters: {w: hf}
#   operators:
#     - {name: up, kind: matmul, inputs: [x, w], output: {u: tf}}
