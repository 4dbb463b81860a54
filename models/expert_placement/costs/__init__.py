"""What a placement costs: the `objectives` in tokens, the `layer_time`, and GPU `memory`.

The objectives' terms are in `loads`, `chain` and `fan_out`, which build on the counts of
`replicas`. `exchanges` gives the tokens on each GPU and link, for reports, and `remote_nodes` the
nodes that a token reaches.
"""
