# Mixing weights for gradient tracking on a grid of 24 workers. No eigenvalue may lie below the
# smallest of the Metropolis matrix; `min_eigenvalue` sets another limit.

problem: gossip_rates
schema_version: 2
name: grid_4x6_tracking
source: worked example

topology: {kind: family, family: grid, size: [4, 6]}
algorithm: gradient_tracking
