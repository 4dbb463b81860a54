problem: expert_placement
schema_version: 2
name: near attention
description: Layers are spread over 32 GPUs, and hot experts stay near their attention GPU.
source: Synthetic routing of instances/generators/expert_routing.py.

objective: distance
model: {base: deepseek-v3}
cluster: {base: dgx_h100, nodes: 4}
workload:
  loads: {file: deepseek_loads.npz}
limits: {slots_per_gpu: 32, experts_per_gpu: 464}
