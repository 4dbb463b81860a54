"""Formats of gradient compression."""
