problem: operator_sharding
schema_version: 2
name: LLaMA-3 8B on 64 H100
source: "Model: Llama team 2024 (arXiv 2407.21783), table 3; cluster: the catalog's DGX H100"
cluster: {base: dgx_h100, nodes: 8}
model: llama-3-8b
job: {sequence: 4096, global_batch: 64}
