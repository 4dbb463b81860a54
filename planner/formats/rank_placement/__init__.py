"""Formats of rank placement."""
