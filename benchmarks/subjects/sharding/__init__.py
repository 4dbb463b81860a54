"""Sharding of model states, operators and checkpoints."""
