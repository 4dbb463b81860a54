# 8,191 workers in a tree of depth 12.

problem: gossip_rates
schema_version: 2
name: binary_tree_12
source: generated family

topology: {kind: family, family: binary_tree, size: [12]}
objective: total_resistance
