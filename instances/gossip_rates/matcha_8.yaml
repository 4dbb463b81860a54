# The example graph of MATCHA at a budget of half of its five matchings: each edge at most once per
# round, each worker in at most 2.5 exchanges.

problem: gossip_rates
schema_version: 2
name: matcha_8
source: >-
  J. Wang, A. K. Sahu, Z. Yang, G. Joshi, S. Kar: MATCHA: Speeding up decentralized SGD via matching
  decomposition sampling, arXiv 1905.09435

topology:
  kind: graph
  nodes: 8
  edges:
    - {a: node1, b: node5}
    - {a: node6, b: node7}
    - {a: node0, b: node4}
    - {a: node2, b: node3}
    - {a: node1, b: node7}
    - {a: node3, b: node6}
    - {a: node1, b: node0}
    - {a: node3, b: node7}
    - {a: node5, b: node6}
    - {a: node1, b: node2}
    - {a: node7, b: node0}
    - {a: node3, b: node1}
budget: {node: 2.5, link: true}
objective: fastest_mixing
