"""Current practice and published methods: even split, Holmes, the closed form, and one cluster.

`entries` selects `layouts` under cost model 2, and `profiles` for per-layer costs.
"""
