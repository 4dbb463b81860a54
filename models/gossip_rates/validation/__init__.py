"""The checks across fields: `issues` finds the errors, and `unused` the fields without effect.

`topology` has the checks of the graph, which `issues` calls.
"""
