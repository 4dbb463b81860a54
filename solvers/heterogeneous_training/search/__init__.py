"""The searches, by the form of the instance.

`pipeline` serves `clusters`: it selects `layouts` for a `model`, and `profiles` for per-layer
costs. `grid` places scattered devices, and `graph` partitions a layer graph. `within_rules`
runs `layouts` under the user's `constraints`.
"""
