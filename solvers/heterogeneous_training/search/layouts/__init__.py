"""The search for the parallelism configuration, stage placement and layer partition of a `model`.

In `models/`, `search_space` defines these terms and `proofs/layouts` the bounds. In reading order:

1. `method`: the sequence of search stages. They share `state` and `search`, and the constants in
   `parameters`.
2. `best_first`, `hill_climbing`, `shrinking`, `one_cluster`, `certificates`, `spreading`: the
   search stages. `even_bound` ranks configurations for one of them, and `final_choice` selects the
   plan that is returned.
3. `arrangements/`, `partitioning`: heuristics for the GPUs and the layers of each pipeline stage.
   `candidates` combines them into plans.
4. `ilp`: the same search, with an integer program to partition the layers.
5. `alternatives`, `simplicity`, `narrowing`, `least_memory`: further searches, for `train` and
   `explain`.
"""
