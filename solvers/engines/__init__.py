"""Solver backends. Each takes a model and a `Run`, and returns a checked `Outcome`.

Read `outcome` and `statuses` first, and then by job:

- LP and MILP: `linear` (matrix form), `scaling`, `highs` with `highs_session`, `cbc` with
  `cbc_files`, `ortools_linear`, and the check of their output in `appraisal` and `duality`.
- Modelling libraries: `pulp_engine` with `pulp_arrays`, `cpsat` with `cp_model`, `cvxpy_engine`.
- Lagrange multipliers of multiple-choice knapsacks: `prices`.
- Models that users solve themselves: `names`, `solutions`.
- Environment: `versions`, `threads`, `logs`; `usage` records which solvers ran.
"""
