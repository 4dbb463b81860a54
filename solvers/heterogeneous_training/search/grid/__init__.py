"""The `method` for scattered devices: `annealing` with `moves`, and `mixes` for few regions."""
