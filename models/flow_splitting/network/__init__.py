"""The flows and paths of a network as arrays, of which a view is made.

`traffic.py` has the flows of a step, and `routes.py` numbers the paths and links of a fabric.
`striping.py` divides flows among the planes, and `workload_steps.py` turns a workload into steps.
"""
