"""Reads YAML, JSON and TOML into plain data, with the position of every value."""
