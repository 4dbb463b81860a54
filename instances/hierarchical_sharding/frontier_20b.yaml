# The communication of a 20B model on 48 Frontier nodes, with one micro-batch.
# An all-gather over all 384 devices takes 0.1 + 0.12 + 0.391667 s.
problem: hierarchical_sharding
schema_version: 2
name: frontier_20b
source: "Model and scale of Xu et al. 2025 (arXiv 2501.04266); rates of the OLCF Frontier user guide; peak rates, no latency"
topology: {kind: cluster, cluster: frontier}
model: {parameters: 20e9, unit_parameters: 0}
limits: {memory: 26 GB}  # assumed: what activations and buffers leave of a GCD's 64 GB
