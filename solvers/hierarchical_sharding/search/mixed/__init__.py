"""Per-layer shardings; read `options`, `branches`, `ilp` and `reduced_cost_fixing` in order."""
