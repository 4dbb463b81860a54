# Five workers in a ring; every worker always in an exchange, half of the time with either neighbour.

problem: gossip_rates
schema_version: 2
name: cycle_5_node
source: worked example

topology: {kind: family, family: cycle, size: [5]}
budget: {node: 1}
objective: fastest_mixing
