# The network in the example notebook of DADAO.

problem: gossip_rates
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: star_300
source: generated family

topology: {kind: family, family: star, size: [300]}
algorithm: a2cid2
