"""The linear and integer programs of flow splitting, which HiGHS solves.

Read `program.py` first: it states the whole program. The model of one step is in `path_lp.py`,
`fabric_ilp.py` or `graph_ilp.py`. `steps.py` chooses and scales it, `names.py` names its parts,
`decoding.py` reads the plan with `decomposition.py`, `encoding.py` does the reverse, and
`builder.py` offers all of it to `planner.formulate`. The searches solve the two ILPs too, and
`fabric_lp.py` for pairs of leaves. `commodity_lp.py` is a smaller LP for a graph's `constraints`.

The CP-SAT models and path programs that only a search uses are beside their stages, in `search/`.
"""
