study: 1
name: How many nodes hold 4,096 requests of 4,096 tokens?
description: DeepSeek-V3 needs 6 DGX H100, although its weights fit into 2. With an FP8 cache, 4 suffice.
instance: ../expert_placement/deepseek_requests.yaml
axes:
  cluster.nodes: [2, 3, 4, 5, 6]
methods: [quick]
choose: {minimise: cluster.nodes}
