problem: heterogeneous_training
schema_version: 2
name: one_f_one_b_slow_link
description: A delay of 1 s stalls 1F1B, which takes 67 s where the closed form says 53 s.
source: Worked example.

cluster:
  pools:
    - name: x
      nodes: 2
      gpus_per_node: 1
      gpu: A100-80G
      nics:
        - {fabric: net, profile: HDR, latency: 1 s}
profiles:
  - gpu: x
    layers: [{count: 2, forward: 1 s, backward: 2 s}]
job: {global_batch: 16}
search: {pipeline: [2]}
