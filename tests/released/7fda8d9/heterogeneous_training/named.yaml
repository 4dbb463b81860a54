problem: heterogeneous_training
schema_version: 1
name: named
clusters:
  - {name: hopper, nodes: 2, gpu: H100-80G, nics: [{fabric: ib, profile: NDR, count: 4}]}
model: {architecture: llama-3-8b, sequence: 2048}
training: {global_batch: 16}
search: {tensor: [4], pipeline: [2], micro_batch: [1], interleave: [1], recompute: [full]}
