problem: expert_placement
schema_version: 2
name: granite
description: The real router of Granite 3.1 1B on 24 prompts, with source code, licences and Chinese text in turn.
source: >-
  Our recording of ibm-granite/granite-3.1-1b-a400m-instruct (Apache-2.0) with the recipe of
  docs/tutorials/balancing_experts.md, in float32 with transformers 5.27.1. The prompts were passages of Python's
  standard library, of software licences and of Chinese program messages; only counts are stored.

model: {experts: 32, experts_per_token: 8, dense_layers: []}
topology: {gpus: 8}
workload:
  loads: {file: granite_loads.npz}
objective: step_load
limits: {redundant_experts: 8}
