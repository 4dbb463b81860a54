study: 1
name: How many redundant experts are worthwhile?
description: On 64 GPUs the first 64 replicas reduce the peak load on held-out tokens from 1.62 to 1.17 times the mean, and 192 more only to 1.13.
instance: ../expert_placement/deepseek_like.yaml
axes:
  cluster.nodes: [4, 8]
  limits.redundant_experts: [0, 64, 128, 192, 256]
methods: [quick]
show: {rows: limits.redundant_experts, columns: cluster.nodes, value: evaluation_peak_to_average}
