"""The searches for schedules.

`insertion` gives the `initial_solution`, and `admission_control` adds single demands. `exact` and
`large_neighbourhoods` are the main methods, which `allocation` wraps to divide a qubit budget.
`incumbent` and `certification` serve `exact`. `operations` designs its own protocols.
"""
