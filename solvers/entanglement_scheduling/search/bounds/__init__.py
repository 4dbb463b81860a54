"""The search for verifiable bounds: `utilisation_lp` at the root, and `branching` on top of it."""
