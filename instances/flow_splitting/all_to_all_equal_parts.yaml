# All-to-all of 1,024 ranks on racks with 12 uplinks for 32 hosts, whose transport can only split
# messages equally: of the 31,744 messages that leave a rack, 4 are split in three.

problem: flow_splitting
schema_version: 2
name: all_to_all_equal_parts
source: Worked example

cluster:
  pools:
    - name: gpus
      nodes: 128              # of 8 GPUs each
      gpu: H100
      nics: [{fabric: eth, profile: RoCE-400, count: 8}]
  fabrics:
    eth:
      kind: leaf_spine
      leaves: 32
      spines: 12
      link_rate: 400 Gbit/s

workload:
  splitting: equal
  collective:
    operation: all_to_all
    algorithm: direct
    size: 1024 MB
