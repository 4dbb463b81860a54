study: 1
name: What does each additional queue pair gain?
description: For 15 flows on 16 spines, nothing below 30 queue pairs, which save 6 %. On 20 spines 30 save 25 %, and on 24 spines 36 save 37.5 %.
instance: ../flow_splitting/pareto_15x16.yaml
axes:
  limits.parts_per_step: [15, 20, 25, 29, 30, 32, 34, 36]
  topology.spines: [16, 20, 24]
show: {pareto: [parts, completion_time], by: topology.spines}
