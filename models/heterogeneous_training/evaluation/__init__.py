"""The parts of the evaluator.

`violations` and `metrics` hold what depends on the cost model, and `run_cost` the cost of a whole
run. `accuracy` gives the likely range of a time, with `line_rate` and `imbalance`. `warnings`
collects what a plan's user should know.
"""
