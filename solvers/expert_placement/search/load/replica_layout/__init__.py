"""Search under an engine's replica rule: `replication`, `node_packing` and `swap_ranges`."""
