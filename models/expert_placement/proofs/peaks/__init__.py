"""Bounds on the peak load: `layers` combines `counting`, `node_groups` and `migration`."""
