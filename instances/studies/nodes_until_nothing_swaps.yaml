study: 1
name: How many nodes keep every model loaded?
description: It takes 17 nodes. The mean cold-start latency is 40 ms with 12, and under 1 ms with 16.
instance: ../model_placement/long_tail.yaml
axes:
  nodes[0].count: [6, 12, 16, 17]
limits: {time: 30 s}
