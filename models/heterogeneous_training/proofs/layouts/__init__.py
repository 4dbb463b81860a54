"""Lower bounds and exhaustive search for a `model` under cost model 2.

`table` is the entry point, and computes the work bound. `period` derives the tighter period bound,
which needs the assignment problem of `relaxation`. `slots` builds that problem from the costs of
`best_case` and `crossings`. Both bounds are valid for every stage placement.

`exhaustion` and `partitions` enumerate the plans that the bounds cannot rule out. `infeasibility`
finds the cause if there is no plan.
"""
