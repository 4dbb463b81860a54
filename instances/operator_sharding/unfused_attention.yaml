problem: operator_sharding
schema_version: 2
name: separate query, key and value on three mesh dimensions
source: Shape from Llama team 2024 (arXiv 2407.21783), table 3; rates are round figures.
topology:
  kind: mesh
  dimensions:
    - {name: pod, size: 2, bandwidth: 25 GB/s}
    - {name: node, size: 4, bandwidth: 50 GB/s}
    - {name: gpu, size: 8, bandwidth: 400 GB/s}
  device: {compute: 400 TFLOP/s, memory_bandwidth: 3 TB/s}
model:
  axes: {b: 8, s: 4096, h: 4096, a: 8, e: 512, d: 128}
  inputs: {x: bsh}
  parameters: {wq: hae, wk: had, wv: had, wo: aeh}
  operators:
    - {name: norm, kind: norm, inputs: [x], output: {n: bsh}}
    - {name: query, kind: matmul, inputs: [n, wq], output: {q: bsae}}
    - {name: key, kind: matmul, inputs: [n, wk], output: {k: bsad}}
    - {name: value, kind: matmul, inputs: [n, wv], output: {v: bsad}}
    - {name: attention, kind: attention, inputs: [q, k, v], output: {o: bsae}}
    - {name: projection, kind: matmul, inputs: [o, wo], output: {y: bsh}}
    - {name: loss, kind: loss, inputs: [y], output: {l: ""}}
training: {}
