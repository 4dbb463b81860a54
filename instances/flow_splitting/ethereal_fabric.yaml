# An all-reduce of 256 GPUs on the fabric of the Ethereal paper.
# Published: a rule that balances all uplinks by splitting flows equally. Here it splits 1,024 of
#   the 2,048 flows 16 ways, into 17,408 subflows in all (`--method ethereal`).
# Ours: the same transfer time of 10.2 ms with 2,048 subflows, since no flow has to be split.
# Assumed: the algorithm and size of the collective. Packets and congestion control are not
#   simulated, so we compare with the paper's rule and not with its simulated times.
problem: flow_splitting
schema_version: 2
name: ethereal_fabric
source: Addanki et al., Ethereal (arXiv 2407.00550); the fabric of their ASTRA-sim configuration.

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
  routes: per_flow            # as in Ethereal, hosts choose the path of each subflow
  collective: {operation: all_reduce, algorithm: halving_doubling, size: 256 MB}
