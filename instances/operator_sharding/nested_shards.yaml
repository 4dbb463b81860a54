problem: operator_sharding
schema_version: 2
name: 1 GB in 32 shards, cut by GPU first
source: Made up; small enough to check by hand.
topology:
  kind: mesh
  dimensions:
    - {name: node, size: 4, bandwidth: 50 GB/s}
    - {name: gpu, size: 8, bandwidth: 400 GB/s}
  device: {compute: 400 TFLOP/s}
model:
  axes: {i: 32000, j: 15625}
  inputs: {x: ij}
  operators:
    - {name: copy, kind: add, inputs: [x], output: {y: ij}}
pin: {x: [S0.2, S0.1], y: [B, B]}
