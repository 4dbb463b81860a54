"""The semidefinite program in CVXPY. Start at `sdp`, which states it.

`scaling` conditions it, `decoding` reads its solution, and `refusals` limits its size. `builder`
names its variables and constraints for `planner.formulate`.
"""
