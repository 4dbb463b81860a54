"""The searches for certificates beyond the root LP: `branching`, and Lagrangian `sequences/`."""
