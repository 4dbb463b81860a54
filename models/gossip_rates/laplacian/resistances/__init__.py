"""Effective resistances: `per_edge`, their total in `trace`, and derivatives in `coupling`."""
