problem: operator_sharding
schema_version: 2
name: LLaMA-3 8B in 26.5 GB
source: Shape from Llama team 2024 (arXiv 2407.21783), table 3; rates are round figures.
topology:
  kind: mesh
  dimensions:
    - {name: node, size: 4, bandwidth: 50 GB/s}
    - {name: gpu, size: 8, bandwidth: 400 GB/s}
  device: {compute: 400 TFLOP/s, memory_bandwidth: 3 TB/s}
model: {transformer: llama-3-8b, batch: 32, sequence: 4096}
training: {}
limits: {memory: 26.5 GB}
