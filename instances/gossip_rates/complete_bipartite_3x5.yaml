# Three servers and five clients.

problem: gossip_rates
schema_version: 2
name: complete_bipartite_3x5
source: generated family

topology: {kind: family, family: complete_bipartite, size: [3, 5]}
algorithm: a2cid2
