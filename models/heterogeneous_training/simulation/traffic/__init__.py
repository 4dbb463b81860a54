"""Traffic between nodes: `workload` adds up `per_gpu`, either `by_degrees` or `as_flows`."""
