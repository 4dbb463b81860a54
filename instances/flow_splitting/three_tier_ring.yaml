# A ring all-reduce over 16 servers that are scattered over four pods, as a scheduler may leave
# them. The routes load into all three tiers, with the export `frr-policy`. The answer also says
# that ECMP does about as well if the servers are sorted.

problem: flow_splitting
schema_version: 2
name: three_tier_ring
source: Worked example

cluster:
  pools:
    - name: gpus
      hosts: "gpu[01-16]"
      gpu: H100
      nics:
        - {fabric: eth, profile: RoCE-400, count: 8}
  hosts: "gpu[01,09,05,13,02,10,06,14,03,11,07,15,04,12,08,16]"  # in the order of the ring
  fabrics:
    eth:
      kind: fat_tree
      pods: 4
      leaves: 32              # one per rail in each pod
      spines: 4               # in each pod
      cores_per_spine: 8
      link_rate: 400 Gbit/s
      core_rate: 400 Gbit/s
      rails: {}

workload:
  routes: per_target_or_ecmp
  collective: {operation: all_reduce, size: 8 GB}
