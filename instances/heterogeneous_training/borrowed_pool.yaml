# Llama 3 8B on an H100 pool, and on at most 24 GPUs that an A100 pool lends.
problem: heterogeneous_training
schema_version: 2
name: borrowed_pool
source: A made-up cluster.

cluster:
  pools:
    - {name: new, nodes: 2, gpu: H100-80G, nics: [{fabric: ib, profile: NDR, count: 8}]}
    - {name: old, nodes: 4, gpu: A100-80G, nics: [{fabric: ib, profile: HDR, count: 4}]}
model: llama-3-8b
job: {sequence: 4096, global_batch: 256}

constraints:
  - {name: quota, sum: gpus, where: {pool: old}, at_most: 24}
  - {name: room for evaluation, sum: layers, where: {stage: last}, at_most: 4}
