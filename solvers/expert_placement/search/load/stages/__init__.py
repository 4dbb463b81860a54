"""Stages of `balance`: a `quick_start`, `regrouping` on the nodes, `finishing`, and `locality`."""
