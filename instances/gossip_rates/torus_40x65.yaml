# 2,600 workers in a torus with sides of different length: its fewest messages have no closed form.

problem: gossip_rates
schema_version: 2
name: torus_40x65
source: generated family

topology: {kind: family, family: torus, size: [40, 65]}
algorithm: a2cid2
