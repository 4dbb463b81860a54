# The AMSP testbed with 64 nodes, two micro-batches and a 13B model; 42 GB are reserved for
# activations.

problem: hierarchical_sharding
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: amsp_13b
source: "AMSP (arXiv 2311.00257), figure 3 and table IV; the reserve is ours"
topology: {kind: cluster, cluster: amsp_a800, fanouts: [8, 64]}
model: {parameters: 13e9, unit_parameters: 0}
training: {microbatches: 2}
limits: {memory: 80 GB, reserve: 42 GB}
