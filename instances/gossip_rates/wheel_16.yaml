# Fifteen spokes and a rim. Dropping the rim leaves a star, which is provably best: the
# resistance of an edge that is hardly used counts as much as any other.

problem: gossip_rates
schema_version: 2
name: wheel_16
source: generated family

topology: {kind: family, family: wheel, size: [16]}
algorithm: a2cid2
