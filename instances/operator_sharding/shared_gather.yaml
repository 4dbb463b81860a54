problem: operator_sharding
schema_version: 2
name: query, key and value share one gather
source: Made up; small enough to check by hand.
topology:
  kind: mesh
  dimensions: [{name: gpu, size: 4, bandwidth: 100 GB/s}]
  device: {compute: 1000 TFLOP/s}
model:
  axes: {t: 4000, h: 1000, f: 1000}
  inputs: {tokens: th}
  parameters: {wq: hf, wk: hf, wv: hf}
  operators:
    - {name: norm, kind: norm, inputs: [tokens], output: {x: th}}
    - {name: query, kind: matmul, inputs: [x, wq], output: {q: tf}, flop: 0}
    - {name: key, kind: matmul, inputs: [x, wk], output: {k: tf}, flop: 0}
    - {name: value, kind: matmul, inputs: [x, wv], output: {v: tf}, flop: 0}
training: {}
pin: {norm: t, query: f, key: f, value: f}
