"""Very many flows on two tiers, routed by pair of leaves: the method `halving`.

`splittable_lp` lists the stages for splittable flows. `flow_lp` reduces the LP by `orbits`, and
solves it exactly (`load_lp`) or approximately (`first_order`). `rounding` turns the solution into
subflows, by `bisection` and `transport`.
"""
