# Two triangles and a bridge, which needs nearly twice the rate of any other edge.

problem: gossip_rates
schema_version: 2
name: barbell_3
source: generated family

topology: {kind: family, family: barbell, size: [3]}
algorithm: a2cid2
