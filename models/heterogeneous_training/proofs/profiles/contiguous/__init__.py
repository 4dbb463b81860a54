"""Exact search over contiguous stage placements, for per-layer costs.

Read `stage_graph` (the candidate stages of one configuration) and `branch_and_bound` first.
`graph_builder` builds that graph from `nodes`. It takes the costs of candidates from `tables`,
which rests on `placement_graph` and `layer_sums`. It prunes them by `paths`, and by
`capacity`, which rests on `least_costs`.
"""
