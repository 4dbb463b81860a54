"""Exact search over contiguous stage placements, for per-layer costs.

Read `stage_graph` (the candidate stages of one configuration) and `branch_and_bound` first.
`tables` gives the costs of candidates; `path_bounds` and `capacity` prune them.
"""
