problem: batch_overlap
schema_version: 1
name: named
estimate:
  gpu: {preset: A100-80G, count: 8}
  model: {hidden: 8192, layers: 80, parameters: 70B, kv_per_token: 320 KiB}
  workload: {prompt: 512, output: 1024}
choices: {parts: [1]}
