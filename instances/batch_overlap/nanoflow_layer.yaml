problem: batch_overlap
schema_version: 2
name: nanoflow_layer
description: A layer of LLaMA-2-70B on eight A100 GPUs, unsplit or in halves.
source: Rounded from the times that NanoFlow (arXiv 2408.12757) measured at 2,048 tokens; other sizes in proportion, which flatters small parts.

batch: 2048
operations:
  - {name: kqv, resource: compute, times: {512: 50 us, 1024: 100 us, 2048: 200 us}}
  - {name: attention, resource: memory, times: {512: 111 us, 1024: 222 us, 2048: 444 us}}
  - {name: gather_attention, resource: network, times: {512: 37.5 us, 1024: 75 us, 2048: 150 us}}
  - {name: o, resource: compute, times: {512: 50 us, 1024: 100 us, 2048: 200 us}}
  - {name: gather_o, resource: network, times: {512: 37.5 us, 1024: 75 us, 2048: 150 us}}
  - {name: ffn, resource: compute, times: {512: 327.5 us, 1024: 655 us, 2048: 1310 us}}
  - {name: all_reduce, resource: network, times: {512: 75 us, 1024: 150 us, 2048: 300 us}}
