# 10,000 workers in a square grid.

problem: gossip_rates
schema_version: 2
name: grid_100x100
source: generated family

topology: {kind: family, family: grid, size: [100, 100]}
objective: fastest_mixing
