"""Weak-duality bounds on the spectral objectives. Read `embedding`, `tangents`, then `radius`."""
