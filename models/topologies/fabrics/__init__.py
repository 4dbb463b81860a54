"""Switched networks: how they are written, checked, compiled and derived from a `cluster`."""
