"""The searches, for one sharding of all layers (`uniform/`) or one per layer (`mixed/`).

Both attach their certificates with `answers`. `relaxation` improves the bound on mixed plans.
"""
