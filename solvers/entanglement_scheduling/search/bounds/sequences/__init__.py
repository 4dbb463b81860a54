"""Lagrangian relaxation of "one start in each window", for bounds and schedules.

`search` is a branch and bound that optimises multipliers with `relaxation`, and finds schedules
with `beam`. The former uses `pool_groups` and their `longest_paths`, and the latter `beam_tables`
and `usage_states`.
"""
