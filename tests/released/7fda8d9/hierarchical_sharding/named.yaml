problem: hierarchical_sharding
schema_version: 1
name: named
topology: {kind: cluster, cluster: dgx_a100, fanouts: [8, 2]}
model: {architecture: llama-13b}
