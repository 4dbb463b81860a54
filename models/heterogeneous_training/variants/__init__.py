"""Variants of instances for studies: failure `scenarios`."""
