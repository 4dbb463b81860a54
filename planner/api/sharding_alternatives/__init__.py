"""Alternatives to a sharding: changes with which it fits, or a much faster training layout."""
