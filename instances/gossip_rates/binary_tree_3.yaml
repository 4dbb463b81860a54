# Fifteen workers in a tree: the total resistance of a tree has a closed form.

problem: gossip_rates
schema_version: 2
name: binary_tree_3
source: generated family

topology: {kind: family, family: binary_tree, size: [3]}
objective: total_resistance
