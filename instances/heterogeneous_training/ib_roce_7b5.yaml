problem: heterogeneous_training
schema_version: 2
name: ib_roce_7b5
description: A 7.5B GPT on an InfiniBand and a RoCE cluster, connected by Ethernet.
source: Model and nodes after Yang et al. 2024 (arXiv 2312.03549); line rates are assumed.

cluster:
  pools:
    - name: ib
      nodes: 4
      gpus_per_node: 8
      gpu: A100-80G
      nics:
        - {fabric: ibA, profile: HDR, count: 4}
        - {fabric: eth, profile: TCP-25}
    - name: roce
      nodes: 4
      gpus_per_node: 8
      gpu: A100-80G
      nics:
        - {fabric: roB, profile: RoCE-200, count: 2}
        - {fabric: eth, profile: TCP-25}
  links:
    - {a: ib, b: roce, fabric: eth, trunk: 100 Gbit/s, latency: 50 us}
model: {kind: transformer, layers: 36, hidden: 4096, heads: 32, vocabulary: 51200}
job: {sequence: 2048, global_batch: 1536, flash_attention: false, overlap_gradients: false}
search:
  tensor: [1, 2, 4, 8]
  pipeline: [1, 2, 4, 8]
  micro_batch: [1, 2, 4, 8]
  interleave: [1, 2, 3]
  recompute: [none, selective, full]
