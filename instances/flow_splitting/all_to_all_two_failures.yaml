# All-to-all of 256 GPUs with unsplittable flows, with a failed link at each of two leaves.

problem: flow_splitting
schema_version: 2
name: all_to_all_two_failures
source: Worked example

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
      spines: 16
      link_rate: 400 Gbit/s
      failed_links: [[leaf0, spine0], [leaf1, spine3]]

workload:
  splitting: whole
  collective:
    operation: all_to_all
    size: 256 MB
