problem: expert_placement
schema_version: 2
name: one expert per gpu
description: Affinity of 64 experts on 64 GPUs of one NVL72 rack.
source: Synthetic routing of instances/generators/expert_routing.py.

runtime_model: context_coherent
objective: affinity
model: {base: olmoe-1b-7b, layers: 2}
cluster: {base: gb200_nvl72, nodes: 16}
workload:
  trace: {file: olmoe_trace.npz}
