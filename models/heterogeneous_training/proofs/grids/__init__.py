"""Bounds for scattered devices in DT-FM's model: `neighbour_bound`, and `exhaustion`."""
