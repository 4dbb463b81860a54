"""The programs, each of which begins with its mathematics.

`timetable` is the RCPSP, with `timetable_variables`, `phases`, and the presolve of `scarce_pools`
and `symmetry`. `reservations` is the knapsack ILP. `builder` hands both to `planner.formulate`,
and `fitting` starts them from a plan.
Only searches use `operations`, which also designs protocols, and `pool_sizes`, for a qubit budget.
"""
