# The rates that mix fastest need more than twice as many messages as equal ones.

problem: gossip_rates
schema_version: 2
name: path_36
source: generated family

topology: {kind: family, family: path, size: [36]}
algorithm: a2cid2
