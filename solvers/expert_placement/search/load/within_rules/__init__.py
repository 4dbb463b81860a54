"""Fits a placement to the user's `constraints`: an LP repairs each layer, and a descent balances.

Read `fitting.py` first, and then `repair.py`, `descent.py` and `refutation.py`.
"""
