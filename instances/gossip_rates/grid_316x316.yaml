# 99,856 workers in a square grid.

problem: gossip_rates
schema_version: 2
name: grid_316x316
source: generated family

topology: {kind: family, family: grid, size: [316, 316]}
objective: fastest_mixing
