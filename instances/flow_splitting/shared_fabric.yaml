# A ring over four leaves of a shared fabric. Two servers stay off a spine, one leaf keeps headroom
# for storage, and one link has a quota.
problem: flow_splitting
schema_version: 2
name: shared_fabric
source: A made-up site.

cluster:
  pools:
    - {name: gpus, hosts: "gpu[01-08]", gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 8}]}
  fabrics:
    eth: {kind: leaf_spine, leaves: 4, spines: 8, link_rate: 400 Gbit/s}
workload:
  collective: {operation: all_reduce, size: 8 GB}

constraints:
  - {name: isolation, sum: traffic, where: {source: "gpu[01-02]", spine: spine0}, at_most: 0}
  - {name: storage, sum: utilisation, where: {from: leaf0}, for_each: link, at_most: 80 %}
  - {name: quota, sum: traffic, where: {from: leaf0, to: spine7}, at_most: 1 GB}
