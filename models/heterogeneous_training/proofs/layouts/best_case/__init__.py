"""Best-case costs over all placements: `stage_costs`, which uses `rings` and `sends`."""
