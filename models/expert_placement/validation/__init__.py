"""Validation of an instance: `checks` finds errors, and `unused` fields without effect."""
