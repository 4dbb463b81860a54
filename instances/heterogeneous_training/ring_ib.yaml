problem: heterogeneous_training
schema_version: 2
name: ring_ib
description: >-
  After 3 s of compute, 16 GPUs reduce 3.6 GB; their two nodes have four NICs of 200 Gbit/s.
source: Worked example.

cluster:
  pools:
    - name: ib
      nodes: 2
      gpus_per_node: 8
      gpu: A100-80G
      nics:
        - {fabric: ibA, profile: HDR, count: 4, efficiency: 1, latency: 0 s}
profiles:
  - gpu: A100-80G
    layers: [{forward: 1 s, backward: 2 s, parameters: 1.8e9}]
job: {global_batch: 16, gradient_bytes: 2}
search: {data: [16]}
