# 64 workers, all edges equivalent.

problem: gossip_rates
schema_version: 2
name: torus_8x8
source: generated family

topology: {kind: family, family: torus, size: [8, 8]}
algorithm: a2cid2
