problem: expert_placement
schema_version: 2
name: deepseek requests
description: DeepSeek-V3 with FP8 weights on DGX H100, with 4,096 requests of 4,096 tokens at once.
source: Synthetic loads.

cluster: {base: dgx_h100, nodes: 6}
model: {name: deepseek-v3, weight_format: FP8}
workload:
  requests: 4096
  context: 4096          # tokens of a prompt and its output
  tokens_per_pass: 4096
  synthetic: {skew: 0.7, drift: 0.2}
limits: {extra_slots: 0}
