problem: expert_placement
schema_version: 1
name: olmoe like
description: Minimum fan-out of top-8 routing, in two layers of a model like OLMoE.
source: Synthetic routing of instances/generators/expert_routing.py.

objective: fan_out
model: {name: olmoe-1b-7b, layers: 2}
topology: {gpus: 8}
workload:
  trace: {file: olmoe_trace.npz}
