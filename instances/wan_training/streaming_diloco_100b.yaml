# A 100B model on two sites: the bandwidth that each published method needs. The columns of the
# Streaming DiLoCo table are the methods dp, diloco, streaming, overlap and fp4.

problem: wan_training
schema_version: 2
name: streaming_diloco_100b
source: Settings of Table 4 in Douillard et al., Streaming DiLoCo with overlapping communication, arXiv 2501.18512

model:
  layers: 108
  parameters: 1e11
  step_time: 4.9 s

link: {latency: 0 s}   # as in the paper's simulation
choices:
  schedules: [dp, diloco, streaming, overlap]
  inner_steps: [100]
  fragment_layers: [3]
  fragment_interval: [2]
  overlap_steps: [1]
  outer_bits: [16, 4]

rules: table
objective: required_bandwidth
target_utilisation: 0.9
search: {rule: published, lowest: 0.1 Gbit/s, highest: 1000 Gbit/s, points: 50}
