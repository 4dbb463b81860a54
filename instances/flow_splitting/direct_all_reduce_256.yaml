# A direct all-reduce: in each of two phases every rank sends 1/256 of its buffer to all others.
# The NICs need 2 M (N - 1) / (N c) = 637.5 us for M = 16 MB.

problem: flow_splitting
schema_version: 2
name: direct_all_reduce_256
source: >-
  Fabric of Addanki, Goyal, Marinos, Schmid: Ethereal, arXiv 2407.00550 (16 leaves, 16 spines,
  256 GPUs, 400 Gbit/s and 500 ns per link)

cluster:
  pools:
    - name: gpus
      nodes: 256
      gpus_per_node: 1
      gpu: H100               # assumed; it does not affect the routes
      nics:                   # they reach the line rate, as in a simulation
        - {fabric: eth, profile: RoCE-400, efficiency: 1}
  fabrics:
    eth:
      kind: leaf_spine
      leaves: 16
      spines: 16
      link_rate: 400 Gbit/s
      latency: 500 ns

workload:
  startup: {ring_step: 0 s, network_step: 0 s}  # link latency alone, without NCCL's start-up
  collective:
    operation: all_reduce
    algorithm: direct
    size: 16 MB
