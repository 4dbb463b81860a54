# Llama 3 8B on an 8 x 8 TPU v5e slice, where collectives use all torus axes at once.

problem: hierarchical_sharding
schema_version: 2
name: llama_8b_tpu
source: "Slice: How to Scale Your Model (jax-ml), TPU chapter; model: Llama team 2024 (arXiv 2407.21783), table 3"
# The catalog of `cluster` has no TPUs.
topology: {kind: cluster, cluster: tpu_v5e, fanouts: [8, 8]}
model: llama-3-8b
job: {gradient_bytes: 2}
policy: {frameworks: [any]}  # the default allows only what the frameworks for GPUs can run
training: {microbatches: 2, activations: 6 GB}
