problem: batch_overlap
schema_version: 2
name: threshold
description: An MoE layer where dual-batch overlap is slower at 128 tokens and faster at 256.
source: Made up, small enough to check by hand.

batch: [128, 256]
operations:
  - {name: attention, resource: compute, times: {64: 50 us, 128: 60 us, 256: 90 us}}
  - {name: dispatch, resource: network, times: {64: 40 us, 128: 45 us, 256: 60 us}}
  - {name: experts, resource: compute, times: {64: 90 us, 128: 100 us, 256: 160 us}}
  - {name: combine, resource: network, times: {64: 40 us, 128: 45 us, 256: 60 us}}
