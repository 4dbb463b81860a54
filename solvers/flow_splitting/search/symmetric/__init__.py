"""Constructions that are optimal without search on symmetric two-tier fabrics.

`rules` splits no flow. `matchings` splits freely if it must, and `equal_parts` equally; both build
on the decomposition in `identical_flows`.
"""
