"""Routing over numbered paths (`Routes`), for any number of tiers and with side constraints.

`search` lists the stages, which use `construction`, `tabu`, `repair`, `overflow` and `programs`.
`per_target` (destination-based routing), `replan` and `round_robin_repair` are further methods
built from them.
"""
