"""Search under an engine's replica rule: `replication` and `node_packing`."""
