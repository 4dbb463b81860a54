"""Closed-form optima: `closed_forms` recognises the graph; `trees` and `products` solve it."""
