"""What a placement costs: the `objectives` in tokens, the `layer_time`, and GPU `memory`."""
