problem: model_placement
schema_version: 1
name: named_models
description: Four models by name share one A100 of 40 GB.
source: Made up, to be checked by hand.

cluster:
  pools: [{name: a100, nodes: 1, gpus_per_node: 1, gpu: A100-40G}]
nodes:
  - {name: a100, reserved: 8 GB, spare: 17 GB, load_bandwidth: 20 GB/s}
models:
  - {name: chat, model: llama-3-8b, rate: 0.4 Hz}
  - {name: code, model: llama-3-8b, rate: 0.1 Hz}
  - {name: legacy, model: llama-7b, rate: 0.2 Hz}
  - {name: draft, model: gpt2-xl, rate: 0.3 Hz}
