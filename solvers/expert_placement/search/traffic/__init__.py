"""Methods that minimise the traffic between GPUs.

`search` drives the local search. Read `chain` (affinity), `restarts`, `max_link`, `fan_out` and
`load_cap` for its plans, then `bounds` and `semidefinite` for its lower bounds. `exact` and
`min_cost_flow` solve special cases to optimality.
"""
