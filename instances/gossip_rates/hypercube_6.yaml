# 64 workers, all edges equivalent: equal rates are best for every objective.

problem: gossip_rates
schema_version: 2
name: hypercube_6
source: generated family

topology: {kind: family, family: hypercube, size: [6]}
algorithm: a2cid2
