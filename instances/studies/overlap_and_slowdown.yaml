study: 1
name: How much kernel interference cancels the gain of dual-batch overlap?
description: The speed-up is 1.52 without interference, 1.30 with compute slowed by 20 %, and under 1.01 at 60 %.
instance: ../batch_overlap/nanoflow_layer.yaml
axes:
  slowdown.compute: [1, 1.2, 1.4, 1.6]
  slowdown.network: [1, 1.5, 2]
show: {rows: slowdown.compute, columns: slowdown.network, value: speedup}
limits: {time: 30 s}
