"""Standing reservations: `greedy` plans, then the `exact` search."""
