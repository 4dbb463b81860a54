"""The search for the parallelism configuration, stage placement and layer partition of a `model`.

The package of the same name in `models/` defines these terms, the costs and the bounds. In reading
order:

1. `method`: the sequence of search stages. `search` is their state, `parameters` their constants.
2. `best_first`, `hill_climbing`, `shrinking`, `one_cluster`, `certificates`, `spreading`: the
   search stages.
3. `arrangement`, `partitioning`: heuristics for the GPUs and the layers of each pipeline stage.
4. `ilp`, `baselines`: the same search with other ways to partition the layers.
5. `alternatives`, `advice`, `narrowing`: further searches around a plan, for `train` and `explain`.
"""
