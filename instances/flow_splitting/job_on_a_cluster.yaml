# A job has four of eight servers, two under each group of rail leaves. In an all-to-all each of
# its 16 GPUs sends 10 MB to every other. A leaf sends 2 x 8 x 10 MB to the other group, and leaf0
# has one uplink left: 160 MB / (0.9 x 50 GB/s) = 3.56 ms. The NICs alone need 2.67 ms.

problem: flow_splitting
schema_version: 2
name: job_on_a_cluster
source: Worked example

cluster:
  pools:
    - name: hopper
      hosts: "gpu[01-08]"
      gpus_per_node: 4
      gpu: H100-80G
      nics: [{fabric: ib, profile: NDR, count: 4}]
  fabrics:
    ib:
      kind: leaf_spine
      leaves: 8
      spines: 2
      link_rate: 400 Gbit/s
      rails: {count: 4}
      failed_links: [{leaf: leaf0, spine: spine1}]
  hosts: "gpu[03-06]"

workload:
  collective: {operation: all_to_all, size: 160 MB}
