problem: heterogeneous_training
schema_version: 2
name: one_f_one_b_warmup
description: One more micro-batch in flight hides the delay of the slow link.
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
search: {pipeline: [2], extra_warmup: 1}
