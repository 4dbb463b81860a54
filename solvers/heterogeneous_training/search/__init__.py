"""The searches, by the form of the instance.

`pipeline` serves `clusters`: it selects `layouts` under cost model 2, and `profiles` for per-layer
costs. `grid` places scattered devices, and `graph` partitions a layer graph.
"""
