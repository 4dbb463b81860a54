"""What the formulation, the searches and the baselines share.

`limits` states the budgets as linear constraints, `synchronous` scales weights, and `matchings/`
turns rates into rounds. Methods test `refusals` and `infeasible`, start from `initial_plan`, and
reserve the time in `time_estimates`. `dual_solutions` converts multipliers for certificates, and
`with_view` makes the instance of a subproblem.
"""
