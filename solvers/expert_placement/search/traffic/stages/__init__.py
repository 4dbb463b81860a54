"""Stages of `search`: a `capped_start`, adding `replicas`, and `certification`."""
