"""Standing reservations: `greedy` plans and the baseline, then the `exact` search."""
