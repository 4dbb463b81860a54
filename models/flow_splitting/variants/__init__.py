"""Instances for studies and tests: failure scenarios, their symmetries, and random samples."""
