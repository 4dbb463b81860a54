"""The checks across fields: `issues` finds the errors, and `unused` the fields without effect.

`topology`, `budgets` and `edge_values` have the checks that `issues` calls.
"""
