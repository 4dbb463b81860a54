"""Methods that minimise the traffic between GPUs.

`search` drives the local search, with its `stages/`. Read `chain` (affinity), `restarts`,
`max_link` and `fan_out` for its plans, with their helpers `assignments`, `load_cap` and
`denoising`. Then read `bounds` and `semidefinite` for its lower bounds. `exact` and `min_cost_flow`
solve special cases to optimality.
"""
