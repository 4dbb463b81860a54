# Choose which models or LoRA adapters stay in GPU memory to minimise cold-start latency.
#   planner check FILE    validates the file
#   planner solve FILE    finds the best plan
# `planner schema model_placement` lists every field.
problem: model_placement
schema_version: 2
name: two_gpus

models:                       # add `load_time: 40 s` if measured, `pinned: true` to never evict
  - {name: chat, model: llama-13b, rate: 0.5 Hz, run_time: 1.2 s}   # or {file: config.json}
  - {name: code, model: llama-3-8b, rate: 0.2 Hz, run_time: 1 s}
  - {name: vision, size: 16 GB, rate: 0.05 Hz, run_time: 2 s}
  - {name: translate, size: 14 GB, rate: 0.02 Hz, run_time: 1 s}
  - {name: speech, size: 6 GB, rate: 0.1 Hz, run_time: 0.5 s}
  - {name: embed, size: 2 GB, rate: 10 Hz, run_time: 20 ms, replicas: 2}

cluster:                      # or {file: site.yaml}; each GPU is a separate node
  pools: [{name: gpu, hosts: "gpu[0-1]", gpus_per_node: 1, gpu: A100-80G}]

nodes:                        # extra settings for each GPU of a pool
  - name: gpu                 # without a cluster, also give `count` and `memory`
    reserved: 36 GB           # KV cache and router
    spare: 17 GB              # kept free for on-demand models
    load_bandwidth: 25 GB/s
    host_memory: 512 GB
    # slots: 4                # maximum models at once; for adapters, instead of `memory`

limits: {busy: 0.8}
# pin: {chat: gpu0}           # keeps a model resident on a node
# trace: requests.csv         # columns time,model; supplies omitted rates
