"""Variants of instances: what-if `scenarios`, and the `warm_start` of a changed instance."""
