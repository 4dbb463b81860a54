problem: operator_sharding
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: two partial sums are added before they are reduced
source: Made up; small enough to check by hand.
topology:
  kind: mesh
  dimensions: [{name: gpu, size: 4, bandwidth: 100 GB/s}]
  device: {compute: 1000 TFLOP/s}
model:
  axes: {t: 1000, h: 1000, f: 4000}
  inputs: {x: tf}
  parameters: {w1: fh, w2: fh}
  operators:
    - {name: left, kind: matmul, inputs: [x, w1], output: {a: th}, flop: 0}
    - {name: right, kind: matmul, inputs: [x, w2], output: {b: th}, flop: 0}
    - {name: add, kind: add, inputs: [a, b], output: {y: th}}
pin: {left: f, right: f, y: B}
