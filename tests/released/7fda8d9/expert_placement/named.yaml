problem: expert_placement
schema_version: 1
name: named
model: {name: mixtral-8x7b, layers: 1, experts: 8}
topology: {gpus: 4, gpu_compute: 400 TFLOP/s, gpu_bandwidth: 300 GB/s}
workload:
  loads: [[90, 10, 40, 30, 20, 60, 70, 50]]
