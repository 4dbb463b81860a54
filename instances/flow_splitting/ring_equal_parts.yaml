# A ring over 256 GPUs on racks with 12 uplinks for 16 hosts, whose transport can only split messages
# equally: 12 messages of a rack are not split, and 4 are split in three.

problem: flow_splitting
schema_version: 2
name: ring_equal_parts
source: Worked example

cluster:
  pools:
    - name: gpus
      nodes: 256
      gpus_per_node: 1
      gpu: H100
      nics: [{fabric: eth, profile: RoCE-400}]
  fabrics:
    eth:
      kind: leaf_spine
      leaves: 16
      spines: 12
      link_rate: 400 Gbit/s

workload:
  splitting: equal
  collective:
    operation: reduce_scatter
    algorithm: ring
    size: 256 MB
    placement: striped
