"""A sharding per layer: `branch_and_bound`, which solves a node by `reduced_cost_fixing`."""
