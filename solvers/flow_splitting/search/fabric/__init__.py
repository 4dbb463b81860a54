"""Routing on any fabric whose flows can be listed, with any tiers and side constraints.

`routing` lists the `stages/`, which use `tabu/`, `overflow`, `paths/` and `common/heuristics/`.
`unsplittable/` and `equal/` continue that search on two tiers. `initial_plan` reports a first plan,
by `round_robin`.
"""
