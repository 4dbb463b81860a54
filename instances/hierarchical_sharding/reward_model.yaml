# Llama 3 8B on 64 GPUs that also hold a reward model. A checkpoint has at most 16 files.
problem: hierarchical_sharding
schema_version: 2
name: reward_model
source: A made-up job.

cluster: {base: dgx_h100, nodes: 8}
model: llama-3-8b
job: {sequence: 4096, global_batch: 256}

constraints:
  - {name: reward model, sum: memory, at_most: 40 GiB}
  - {name: checkpoint files, sum: shards, where: {state: optimizer}, at_most: 16}
