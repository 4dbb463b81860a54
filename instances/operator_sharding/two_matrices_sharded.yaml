problem: operator_sharding
schema_version: 2
name: two matrices that rest split
source: Made up; small enough to check by hand.
topology:
  kind: mesh
  dimensions: [{name: gpu, size: 4, bandwidth: 100 GB/s}]
  device: {compute: 1000 TFLOP/s}
model:
  axes: {t: 16000, h: 1000, f: 4000}
  inputs: {x: th}
  parameters: {w1: hf, w2: fh}
  operators:
    - {name: up, kind: matmul, inputs: [x, w1], output: {u: tf}}
    - {name: act, kind: elementwise, inputs: [u], output: {z: tf}}
    - {name: down, kind: matmul, inputs: [z, w2], output: {y: th}}
    - {name: add, kind: add, inputs: [x, y], output: {r: th}}
    - {name: loss, kind: loss, inputs: [r], output: {l: ""}}
training: {}
pin: {w1: S0, w2: S0}
