"""The search for scattered devices: `annealing`, and the exact `mixes` for few regions."""
