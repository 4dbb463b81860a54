problem: expert_placement
schema_version: 2
name: deepseek like
description: The 58 layers of a model like DeepSeek-V3 in 288 slots on 32 H800.
source: Synthetic routing of instances/generators/expert_routing.py.

model: {base: deepseek-v3, bytes_per_weight: 1, bytes_per_activation: 1.5}
cluster:
  pools:
    - {name: gpus, nodes: 4, gpu: H800, nics: [{fabric: ib, profile: NDR, count: 8}]}
workload:
  tokens_per_pass: 65536
  loads: {file: deepseek_loads.npz}
limits: {redundant_experts: 32}
