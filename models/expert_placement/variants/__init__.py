"""Variants of instances for studies: `scenarios`."""
