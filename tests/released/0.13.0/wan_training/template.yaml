# Choose how sites synchronise a model over a WAN: period, fragments, precision (DiLoCo).
#   planner check FILE    validates the file
#   planner solve FILE    finds the best plan
# `planner schema wan_training` lists every field.
problem: wan_training
schema_version: 2
name: two_sites
description: GPT-2 XL trained at two sites over a link of 10 Gbit/s.

cluster:                      # or {file: sites.yaml}; every pool is a site
  pools:
    - {name: east, nodes: 2, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
    - {name: west, nodes: 2, gpu: H100-80G, nics: [{fabric: wan, profile: TCP-25}]}
  links:
    - {a: east, b: west, trunk: 10 Gbit/s, latency: 10 ms}
model: gpt2-xl                # or {file: config.json}
job:
  sequence: 1024
  global_batch: 128           # over all sites
  gradient_bytes: 2           # per parameter, as plain data parallelism sends them
  # step_time: 100 ms         # measured compute of one step, instead of the estimate

# Instead of `cluster`, `model` and `job`:
# model: {layers: 24, parameters: 1e9, step_time: 100 ms, gradient_bits: 16, copy_bytes: 4}
# link: {bandwidth: 10 Gbit/s, participants: 2, latency: 20 ms}

choices:                      # every combination of these lists is tried
  schedules: [dp, diloco, streaming, overlap, co2]
  inner_steps: [50, 100]      # steps between two synchronisations of the same parameters
  fragment_layers: [3]        # layers per fragment of `streaming` and `overlap`
  # fragment_interval: [11]   # steps between fragments; evenly spread by default
  overlap_steps: [1]          # extra steps that an all-reduce of `overlap` may take
  outer_bits: [16, 4]         # bits per parameter of outer gradients

objective: required_bandwidth # or `utilisation`, at the bandwidth of the link
target_utilisation: 0.9       # target fraction of time spent computing
# rules: table                # or `web_simulator`
# offload: true               # outer parameters and momentum in host memory
# search: {rule: published}   # the grid of the published table; `continuous` by default
# limits: {memory_overhead: 4 GB, synchronisation_period: 100, staleness: 1}
