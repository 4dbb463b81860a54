problem: expert_placement
schema_version: 2
name: mixtral like
description: ExFlow's affinity placement through all 32 layers of a model like Mixtral, on two nodes.
source: Synthetic routing of instances/generators/expert_routing.py.

runtime_model: context_coherent
objective: affinity
model: {base: mixtral-8x7b}
topology: {gpus: 4, nodes: 2}
workload:
  trace: {file: mixtral_trace.npz}
