"""Bounds for layer graphs in Piper's model, which `exhaustion` verifies."""
