"""The searches for admissions and start times.

`insertion` gives the `initial_solution`, and `admission_control` adds single demands. `exact` and
`large_neighbourhoods/` are the main methods, and `patience` ends them. `allocation` wraps them to
divide a qubit budget, one `proposal` at a time. `components`, `incumbent` and `certification` serve
`exact`. `operations` designs its own protocols.
"""
