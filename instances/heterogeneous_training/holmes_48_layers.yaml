problem: heterogeneous_training
schema_version: 2
name: holmes_48_layers
description: Two stages at the 197 and 160 TFLOP/s that Holmes reports for InfiniBand and RoCE.
source: Speeds and layers of Yang et al. 2024 (arXiv 2312.03549); the time of a layer is made up.

cluster:
  pools:
    - name: ib
      nodes: 1
      gpu: A100-80G
      speed: 1.97
      nics:
        - {fabric: ibA, profile: HDR, count: 4}
        - {fabric: eth, profile: TCP-25}
    - name: roce
      nodes: 1
      gpu: A100-80G
      speed: 1.6
      nics:
        - {fabric: roB, profile: RoCE-200, count: 2}
        - {fabric: eth, profile: TCP-25}
profiles:
  - gpu: A100-80G
    layers: [{count: 48, forward: 5 ms, backward: 15 ms}]
job: {global_batch: 512}
search: {pipeline: [2], data: [8]}
