problem: expert_placement
schema_version: 1
name: near attention
description: Layers are spread over 32 GPUs, and hot experts stay near their attention GPU.
source: Synthetic routing of instances/generators/expert_routing.py.

objective: distance
model: {name: deepseek-v3}
topology: {gpus: 32, nodes: 4, inter_node_cost: 9}
workload:
  loads: {file: deepseek_loads.npz}
limits: {slots_per_gpu: 32, experts_per_gpu: 464}
