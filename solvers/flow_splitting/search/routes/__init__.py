"""Routes for BGP: one next hop per switch and target.

`per_target` pins every target. `partial_pinning` leaves some to ECMP, which `link_packing` chooses.
`job_balance` breaks ties in favour of the shorter jobs.
"""
