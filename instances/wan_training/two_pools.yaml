# Llama 3 8B at two sites with different GPUs: what compute utilisation do they reach?

problem: wan_training
schema_version: 2
name: two_pools
source: Worked example of this project

cluster:
  pools:
    - {name: east, nodes: 4, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
    - {name: west, nodes: 8, gpu: A100-80G, nics: [{fabric: wan, profile: TCP-25}]}
  links:
    - {a: east, b: west, trunk: 10 Gbit/s, latency: 30 ms}
model: llama-3-8b
job: {sequence: 4096, global_batch: 256}
choices: {schedules: [dp, diloco], inner_steps: [30], outer_bits: [16]}
objective: utilisation
