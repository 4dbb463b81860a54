problem: heterogeneous_training
schema_version: 2
name: one_f_one_b_even
description: Four equal stages and eight micro-batches take (8 + 3) x 3 s.
source: The bubble of Narayanan et al. 2021 (arXiv 2104.04473), section 2.2.

cluster:
  pools:
    - name: x
      nodes: 4
      gpus_per_node: 1
      gpu: A100-80G
      nics:
        - {fabric: net, profile: HDR, latency: 0 s}
profiles:
  - gpu: x
    layers: [{count: 4, forward: 1 s, backward: 2 s}]
job: {global_batch: 8}
search: {pipeline: [4]}
