"""Bounds on partial pipelines: `overlapping`, and its variants `blocking` and `closed_form`."""
