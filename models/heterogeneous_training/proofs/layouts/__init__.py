"""Lower bounds and exhaustive search for a `model` under cost model 2.

`table` is the entry point, and has the work bound. `period` derives the tighter period bound, which
solves the assignment problem of `relaxation`. `slots` builds that from `best_case` and `crossings`.
Both bounds are valid for every stage placement. `exhaustion` and `partitions` enumerate the plans
that they leave open, and `infeasibility` finds out why there is none.
"""
