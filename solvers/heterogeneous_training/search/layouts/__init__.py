"""The search for the parallelism configuration, stage placement and layer partition of a `model`.

In `models/`, `search_space` defines these terms and `proofs/layouts` the bounds. In reading order:

1. `method`: the sequence of search stages. `search` is their state, `parameters` their constants.
2. `best_first`, `hill_climbing`, `shrinking`, `one_cluster`, `certificates`, `spreading`: the
   search stages.
3. `arrangement`, `partitioning`: heuristics for the GPUs and the layers of each pipeline stage.
4. `ilp`: the same search, with an integer program to partition the layers.
5. `alternatives`, `narrowing`, `least_memory`: further searches, for `train` and `explain`.
"""
