"""The vectorised cost model and the enumeration of plans, for certificate checks and searches.

Read `collectives` and `costs` (what a plan costs), then `lattice` and `families` (which plans
exist), then `pareto` and `uniform` (the optimal uniform plan). `options` and `lagrangian` bound
mixed plans, and `all_reduce` is a closed-form bound on all plans.
"""
