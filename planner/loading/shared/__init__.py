"""The descriptions that problems share, `cluster`, `model` and `job`, and their expansion.

Only `keys` is imported for an instance that has none of them.
"""
