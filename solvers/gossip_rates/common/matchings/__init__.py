"""Schedules of matchings, for the initial plan, the baselines and `search/rounds/`.

`edge_colouring` gives uniform rounds. `peeling` and `decomposition` decompose rates into matchings,
`repair` restores their minimum rates, and `odd_sets` finds rates that no matchings can realise.
"""
