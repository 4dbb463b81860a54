"""Symmetry reduction: one rate per class of equivalent edges.

`orbits` is the method. It finds the classes with `edge_classes` and solves the program of
`orbit_cones`, or leaves large graphs to the one-dimensional search of `two_classes`.
"""
