# Choose each layer's gradient compression (PowerSGD rank, bits, top-k) within an error budget.
problem: gradient_compression
schema_version: 2
name: three layers

# A row per allowed choice, or a table with these columns: `choices: layers.csv`.
# `planner import gradients grads.npz` measures sizes and errors for you.
choices:
  - {layer: head, choice: rank1, size: 128 kB, error: 8, ready: 1 ms}
  - {layer: head, choice: rank2, size: 256 kB, error: 6}
  - {layer: head, choice: rank4, size: 512 kB, error: 3}
  - {layer: block, choice: rank1, size: 320 kB, error: 10, ready: 6 ms}
  - {layer: block, choice: rank2, size: 640 kB, error: 7}
  - {layer: block, choice: rank4, size: 1280 kB, error: 4}
  - {layer: embedding, choice: rank1, size: 1024 kB, error: 12, ready: 9 ms}
  - {layer: embedding, choice: rank2, size: 2048 kB, error: 9}
  - {layer: embedding, choice: rank4, size: 4096 kB, error: 5}

uniform: rank2     # allow the error of this choice in all layers; or `budget: 22`
objective: size    # or finish_time, which uses the link and the `ready` times

# The link is a ring all-reduce over these GPUs. Or {file: site.yaml}; or replace `cluster` by a
# measurement: `link: {bandwidth: 1 Gbit/s, latency: 50 us}`.
cluster:
  pools:
    - {name: gpu, nodes: 2, gpus_per_node: 1, gpu: RTX-4090, nics: [{fabric: eth, protocol: tcp, bandwidth: 1 Gbit/s}]}
