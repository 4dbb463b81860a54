"""Lower bounds on the iteration time of a configuration, valid for every stage placement.

`table` is the entry point, and has the work bound. `period` derives the tighter period bound, which
solves the assignment problem of `relaxation`. `slots` builds that from the costs in `best_case`.
"""
