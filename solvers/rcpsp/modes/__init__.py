"""The search for projects with modes, budgets, breaks or tardiness; begin with `search.py`."""
