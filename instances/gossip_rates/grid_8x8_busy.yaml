# 64 workers in a square grid, each in one exchange at a time.

problem: gossip_rates
schema_version: 2
name: grid_8x8_busy
source: generated family

topology: {kind: family, family: grid, size: [8, 8]}
budget: {node: 1}
algorithm: a2cid2
