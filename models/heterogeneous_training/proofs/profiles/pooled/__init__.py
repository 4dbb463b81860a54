"""The pooled relaxation: a lower bound for `profiles` that is valid for every placement.

Similar clusters are merged into pools. A stage is then a pool, a TP degree and a range of layers,
at the least cost of any replicas in that pool. Read `pools` first, then `labelling`, which
enumerates such pipelines from the last stage, and `prefixes`, which bounds the layers that are
still unassigned. The iteration time is bounded in `schedule_bounds` for 1F1B, and in
`sailor_bounds` for a `sailor_network`.
"""
