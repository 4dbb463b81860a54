# The first step of a halving-doubling all-reduce that leaves the racks: step 4, in which rank r
# exchanges 16 MB / 2^5 with rank r xor 16. Each leaf sends 16 flows, one per host, to one other
# leaf: unsplittable flows reach the time of the NICs, without a single split.

problem: flow_splitting
schema_version: 2
name: halving_doubling_256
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
    algorithm: halving_doubling
    size: 16 MB
    step: 4
