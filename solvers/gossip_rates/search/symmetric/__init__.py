"""Exact shortcuts for trees and symmetric graphs with a total budget.

`closed_forms` recognises a graph with a known optimum; `trees` and `products` solve it. `orbits`
chooses one rate per class of equivalent edges, which it finds with `edge_classes`. `reduced_search`
then solves the `reduced_program`, whose constraints are in `orbit_cones`. Large graphs are left to
the one-dimensional search of `two_classes/`.
"""
