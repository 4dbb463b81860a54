problem: expert_placement
schema_version: 2
name: deepseek on dgx
description: The 58 MoE layers of DeepSeek-V3 with FP8 weights on four DGX H100.
source: Synthetic routing of instances/generators/expert_routing.py.

cluster: {base: dgx_h100, nodes: 4}
model: {base: deepseek-v3}
job: {parameter_bytes: 1}
workload:
  tokens_per_pass: 65536
  loads: {file: deepseek_loads.npz}
limits: {redundant_experts: 32, groups_on_nodes: true}  # a prefill then reaches fewer nodes
objective: load
