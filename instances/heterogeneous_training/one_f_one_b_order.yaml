problem: heterogeneous_training
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: one_f_one_b_order
description: The slow node belongs in the last stage, which the closed form misses.
source: Worked example.

clusters:
  - name: y
    nodes: 1
    gpus_per_node: 1
    gpu: A100-80G
    nics:
      - {fabric: net, profile: HDR, latency: 0.1 s}
  - name: x
    nodes: 2
    gpus_per_node: 1
    gpu: A100-80G
    nics:
      - {fabric: net, profile: HDR, latency: 0.1 s}
links: [{a: x, b: y, latency: 0.4 s}]
profiles:
  - gpu: x
    layers: [{count: 12, forward: 0.333333333333333 s, backward: 0.666666666666667 s}]
  - gpu: y
    layers: [{count: 12, forward: 0.5 s, backward: 1 s}]
training: {global_batch: 8}
search: {pipeline: [3]}
