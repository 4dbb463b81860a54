"""A bound on Sailor's closed form that holds for every placement, and the plans that attain it.

Similar clusters are pooled. A stage then is a pool, a tensor degree and a range of layers, and
costs the least that any replicas in this pool can. `pools` has these costs, `prefixes` bounds the
first layers by prices on GPUs, and `pipelines` tries all that is left, from the last stage on.
"""
