"""One sharding for all layers: `exhaustive` is exact, and `blocks` a heuristic for any size.

The exact algorithms, which other methods need too, are in `common/uniform_optimum.py`.
"""
