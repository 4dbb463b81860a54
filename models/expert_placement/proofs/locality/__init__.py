"""Bounds on traffic: `windows` and `fan_out` apply the `relaxations` of graph partitioning."""
