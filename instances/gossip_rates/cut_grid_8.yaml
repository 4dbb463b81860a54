# The graph with 8 nodes and 13 edges that the CVX library optimises synchronous averaging on.

problem: gossip_rates
schema_version: 2
name: cut_grid_8
source: >-
  Example `Fastest distributed linear averaging` of the CVX library, after L. Xiao and S. Boyd: Fast
  linear iterations for distributed averaging, Systems and Control Letters 53, 2004

topology:
  kind: graph
  nodes: 8
  edges:
    - {a: node0, b: node1}
    - {a: node1, b: node2}
    - {a: node2, b: node3}
    - {a: node0, b: node4}
    - {a: node1, b: node7}
    - {a: node1, b: node3}
    - {a: node4, b: node5}
    - {a: node4, b: node6}
    - {a: node2, b: node6}
    - {a: node3, b: node7}
    - {a: node5, b: node6}
    - {a: node6, b: node7}
    - {a: node1, b: node6}
algorithm: dsgd
