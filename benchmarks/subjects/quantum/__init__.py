"""Quantum networks."""
