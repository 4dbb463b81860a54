"""Routes for BGP: one next hop per switch and target.

`per_target` pins every target: its `state` starts from `initial_routes`, which `breakout` and
`cpsat_model` improve. `partial_pinning` leaves some to ECMP, which `hashed_remainder` and
`link_packing` choose. `job_balance` breaks ties in favour of the shorter jobs, and `review` checks
the answer of any method.
"""
