problem: expert_placement
schema_version: 2
name: olmoe like
description: Minimum fan-out of top-8 routing, in two layers of a model like OLMoE.
source: Synthetic routing of instances/generators/expert_routing.py.

objective: fan_out
model: {base: olmoe-1b-7b, layers: 2}
cluster: {base: dgx_h100, nodes: 1}
workload:
  trace: {file: olmoe_trace.npz}
