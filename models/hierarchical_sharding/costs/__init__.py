"""The vectorised cost model, and the enumeration that prices every allowed plan with it.

Read `collectives` and `tables` (what a plan costs), then `lattice` and `families` (which plans
exist). `pareto` and `uniform` price the uniform plans, and `options` the shardings of one layer.
Searches and certificate checks share this code.
"""
