"""For each problem, `draw(rng)` returns the data of a small random instance."""
