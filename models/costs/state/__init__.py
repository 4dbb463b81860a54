"""Weights, gradients and optimizer state: memory, collectives and update; start with `unit`."""
