study: 1
name: How much step time does memory buy?
description: For 20 billion parameters, 5.7 GB per device instead of 2.0 GB cuts the step time, excluding compute, by 17 %; another 15 % needs 41 GB.
instance: ../hierarchical_sharding/frontier_20b.yaml
axes:
  limits.memory: [2 GB, 4 GB, 8 GB, 16 GB, 32 GB, 64 GB]
  model.parameters: [7e9, 20e9, 70e9]
show: {pareto: [memory, step_time], by: model.parameters}
