problem: expert_placement
schema_version: 1
name: deepseek like
description: The 58 layers of a model like DeepSeek-V3 in 288 slots on 32 GPUs.
source: Synthetic routing of instances/generators/expert_routing.py.

model: {name: deepseek-v3, bytes_per_weight: 1, bytes_per_activation: 1.5}
topology:
  gpus: 32
  nodes: 4
  gpu_bandwidth: 160 GB/s
  node_bandwidth: 3200 Gbit/s
  gpu_compute: 1 PFLOP/s
  gpu_memory_bandwidth: 2.8 TB/s
workload:
  tokens_per_pass: 65536
  loads: {file: deepseek_loads.npz}
limits: {redundant_experts: 32}
objective: load
