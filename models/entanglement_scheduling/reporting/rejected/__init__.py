"""Rejected demands: `analysis` runs `insertion` tests, and fills in a `record` for each."""
