"""The evaluator's parts.

`groups`, `collectives` and `accounting` count bytes. `step_time` and `throughput` turn these into
metrics, and `violations` and `warnings` check the plan.
"""
