# Find the batch size from which splitting a batch hides communication (dual-batch overlap).
#   planner check FILE    validates the file
#   planner solve FILE    finds the best plan
# `planner schema batch_overlap` lists every field.
problem: batch_overlap
schema_version: 2
name: expert_layer

batch: [128, 256, 512]        # tokens, planned separately; by default every measured size
operations:                   # one layer, in launch order; `after: [attention]` starts a branch
  - {name: attention, resource: compute, times: {64: 50 us, 128: 60 us, 256: 90 us, 512: 170 us}}
  - {name: dispatch, resource: network, times: {64: 40 us, 128: 45 us, 256: 60 us, 512: 110 us}}
  - {name: experts, resource: compute, times: {64: 90 us, 128: 100 us, 256: 160 us, 512: 300 us}}
  - {name: combine, resource: network, times: {64: 40 us, 128: 45 us, 256: 60 us, 512: 110 us}}
choices: {parts: [1, 2]}      # micro-batches; each needs a measured size
slowdown: {compute: 1.21, network: 1.07}   # factors while the batch is split

# Without measurements, replace `operations` by a roofline estimate:
# cluster: {base: dgx_a100, nodes: 1}   # or {file: site.yaml}
# model: llama-3-70b                    # or {file: config.json}
# job: {prompt: 512, output: 1024}
# Or write its inputs directly:
# estimate:
#   gpu: {preset: A100-80G, count: 8}
#   model: {hidden: 8192, layers: 80, parameters: 70B, kv_per_token: 320 KiB}
#   workload: {prompt: 512, output: 1024}
