"""The parts of the evaluator.

`structure` checks that a plan can be simulated, and `constraints` that it is allowed. `violations`
and `metrics` hold what depends on the cost model, and `run_cost` the cost of a whole run.
`accuracy` gives the likely range of a time, with `conditions`, `line_rate` and `imbalance`.

`warnings` collects what a plan's user should know, also from `accuracy_warnings`,
`assumed_inputs`, `plausible_mfu` and `uncounted_time`.

`quantities` declares what a user's rules can limit. `stage_limits` compiles these rules for the
searches, with the bounds that `integer_rows` derives.
"""
