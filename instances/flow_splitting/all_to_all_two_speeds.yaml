# All-to-all of 250 ranks, with unsplittable flows, on racks with spines of two generations: an edge
# colouring gives the faster spines twice as many messages at every rack at once.

problem: flow_splitting
schema_version: 2
name: all_to_all_two_speeds
source: worked by hand

cluster:
  pools:
    - name: gpus
      nodes: 32               # of 8 GPUs each
      gpu: H100
      nics: [{fabric: eth, profile: RoCE-400, count: 8}]
  fabrics:
    eth:
      kind: leaf_spine
      leaves: 16
      spine_groups:
        - {count: 4, link_rate: 800 Gbit/s}
        - {count: 4, link_rate: 400 Gbit/s}

workload:
  splitting: whole
  collective:
    operation: all_to_all
    algorithm: direct
    size: 1 GB
    ranks: 250
