# Two cliques of 150 workers and a bridge: equal rates waste nearly all messages inside the
# cliques. Three edge orbits represent all 22,351.

problem: gossip_rates
schema_version: 2
name: barbell_150
source: generated family

topology: {kind: family, family: barbell, size: [150]}
algorithm: a2cid2
