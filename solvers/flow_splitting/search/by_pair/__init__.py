"""Very many flows on two tiers: the methods `halving` and `pouring`.

`halving` routes pairs of leaves, and `splittable_lp` lists its stages for splittable flows.
`flow_lp` reduces the LP by `orbits`, and solves it exactly (`load_lp`) or approximately
(`first_order`). `rounding` turns the solution into subflows, by `bisection`, whose levels use
`pair_division` and `transport`.
`round_robin_repair` is `pouring`, which avoids the LP where few flows overflow.
"""
