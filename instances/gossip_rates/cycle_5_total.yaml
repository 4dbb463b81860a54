# Five workers in a ring; one exchange per second in total, spread evenly.

problem: gossip_rates
schema_version: 2
name: cycle_5_total
source: worked example

topology: {kind: family, family: cycle, size: [5]}
budget: {total: 1}
objective: fastest_mixing
