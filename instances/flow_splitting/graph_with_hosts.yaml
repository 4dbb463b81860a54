# An all-reduce on a graph with hosts. Host c is cabled to both leaves, but forwards nothing.

problem: flow_splitting
schema_version: 2
name: graph_with_hosts
source: Worked example

topology:
  kind: graph
  nodes: [a, b, c, d, leaf0, leaf1, spine0, spine1]
  hosts: [a, b, c, d]
  link_rate: 400 Gbit/s
  links:
    - {a: a, b: leaf0}
    - {a: b, b: leaf1}
    - {a: c, b: leaf0}
    - {a: c, b: leaf1}
    - {a: d, b: leaf0}
    - {a: leaf0, b: spine0, rate: 100 Gbit/s}
    - {a: leaf0, b: spine1, rate: 50 Gbit/s}
    - {a: leaf1, b: spine0, rate: 100 Gbit/s}
    - {a: leaf1, b: spine1, rate: 100 Gbit/s}

workload:
  collective: {operation: all_reduce, algorithm: halving_doubling, size: 1 GB}
