"""Fits to measured runs: the cost model's `constants`, and `pool_speeds`.

`constants` runs a `regression` on each `measurement`, with `least_squares` on a `surrogate`.
"""
