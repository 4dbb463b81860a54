# 2,601 workers in a square grid, each in one exchange at a time: too many edges for exact methods.

problem: gossip_rates
schema_version: 2
name: grid_51x51_busy
source: generated family

topology: {kind: family, family: grid, size: [51, 51]}
budget: {node: 1}
objective: fastest_mixing
