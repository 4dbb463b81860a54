"""What the searches, the formulation, the baselines and the reports share.

`uniform_optimum` finds the best uniform plan, by enumeration or with `level_dp` and `level_front`.
It also gives the mixed search its first incumbent, and the baselines their bound. `level_dp` takes
its states from `level_chains`, and its costs from `level_costs`. For mixed plans, `options` prunes
the shardings of each layer with `skyline`, and `branches` bounds them. `limits` holds the limits
that several methods share.
"""
