"""Multiplicative reweighting by electrical flows, for graphs too large for `newton`.

Read `reweighting` (the updates), then `unfolding` (the driver). `embedding` tracks the lowest
eigenvectors, and `rate_allocation` keeps the rates within the budgets. `messages_reweighting` has
the updates for the largest resistance, which start from the estimates of `local_resistances`.
"""
