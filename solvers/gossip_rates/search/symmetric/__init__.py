"""Exact shortcuts for trees and symmetric graphs with a total budget.

`closed_forms` recognises a graph with a known optimum; `trees` and `products` solve it. `orbits`
chooses one rate per class of equivalent edges. It finds the classes with `edge_classes` and solves
the program of `orbit_cones`, or leaves large graphs to the one-dimensional search of `two_classes`.
"""
