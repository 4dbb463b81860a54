"""The ILPs of hierarchical sharding, in PuLP.

`uniform_ilp` only picks one of the plans that were enumerated and priced before. `mixed_ilp` is the
multiple-choice knapsack of per-layer shardings, over the `columns` of each layer class, with the
`scaling` of its rows. `builder` offers both to `planner.formulate`, and decodes their solutions.
"""
