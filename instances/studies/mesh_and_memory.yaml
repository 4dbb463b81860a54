study: 1
name: What do a larger NVLink domain and more memory give LLaMA-3 8B on 32 GPUs?
description: One domain of 32 GPUs instead of four of 8 saves 7 % of the step time, and 48 GB instead of 28 GB saves 5 %; 26 GB is infeasible on every mesh.
instance: ../operator_sharding/llama3_8b.yaml
axes:
  mesh: {scenario: mesh_shapes}
  limits.memory: [26 GB, 28 GB, 48 GB]
show: {rows: mesh, columns: limits.memory}
