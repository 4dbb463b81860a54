"""Unsplittable flows on two tiers.

`exact_search` runs the stages of `routing`, then an integer program, `by_cpsat` or `by_milp`.
The former solves `cpsat_model`.
"""
