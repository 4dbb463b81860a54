# Zachary's karate club, each friendship once. Every exchange costs 1.

problem: gossip_rates
schema_version: 2
name: karate
source: 'W. W. Zachary: An information flow model for conflict and fission in small groups,
  Journal of Anthropological Research 33, 1977; restated from networkx (BSD licence)'

topology:
  kind: graph
  nodes: 34
  edges:
    - {a: node0, b: node1}
    - {a: node0, b: node2}
    - {a: node0, b: node3}
    - {a: node0, b: node4}
    - {a: node0, b: node5}
    - {a: node0, b: node6}
    - {a: node0, b: node7}
    - {a: node0, b: node8}
    - {a: node0, b: node10}
    - {a: node0, b: node11}
    - {a: node0, b: node12}
    - {a: node0, b: node13}
    - {a: node0, b: node17}
    - {a: node0, b: node19}
    - {a: node0, b: node21}
    - {a: node0, b: node31}
    - {a: node1, b: node2}
    - {a: node1, b: node3}
    - {a: node1, b: node7}
    - {a: node1, b: node13}
    - {a: node1, b: node17}
    - {a: node1, b: node19}
    - {a: node1, b: node21}
    - {a: node1, b: node30}
    - {a: node2, b: node3}
    - {a: node2, b: node7}
    - {a: node2, b: node8}
    - {a: node2, b: node9}
    - {a: node2, b: node13}
    - {a: node2, b: node27}
    - {a: node2, b: node28}
    - {a: node2, b: node32}
    - {a: node3, b: node7}
    - {a: node3, b: node12}
    - {a: node3, b: node13}
    - {a: node4, b: node6}
    - {a: node4, b: node10}
    - {a: node5, b: node6}
    - {a: node5, b: node10}
    - {a: node5, b: node16}
    - {a: node6, b: node16}
    - {a: node8, b: node30}
    - {a: node8, b: node32}
    - {a: node8, b: node33}
    - {a: node9, b: node33}
    - {a: node13, b: node33}
    - {a: node14, b: node32}
    - {a: node14, b: node33}
    - {a: node15, b: node32}
    - {a: node15, b: node33}
    - {a: node18, b: node32}
    - {a: node18, b: node33}
    - {a: node19, b: node33}
    - {a: node20, b: node32}
    - {a: node20, b: node33}
    - {a: node22, b: node32}
    - {a: node22, b: node33}
    - {a: node23, b: node25}
    - {a: node23, b: node27}
    - {a: node23, b: node29}
    - {a: node23, b: node32}
    - {a: node23, b: node33}
    - {a: node24, b: node25}
    - {a: node24, b: node27}
    - {a: node24, b: node31}
    - {a: node25, b: node31}
    - {a: node26, b: node29}
    - {a: node26, b: node33}
    - {a: node27, b: node33}
    - {a: node28, b: node31}
    - {a: node28, b: node33}
    - {a: node29, b: node32}
    - {a: node29, b: node33}
    - {a: node30, b: node32}
    - {a: node30, b: node33}
    - {a: node31, b: node32}
    - {a: node31, b: node33}
    - {a: node32, b: node33}
algorithm: a2cid2
