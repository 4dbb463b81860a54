"""Fits to measured runs: the cost model's `constants` (by a `surrogate`), and `pool_speeds`."""
