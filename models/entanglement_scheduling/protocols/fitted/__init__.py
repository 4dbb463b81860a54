"""Protocols under `link_success: fitted`: each generation lasts as long as its period requires.

`swaps`, `distillation` and `options` define the candidates as a function of route, demand and
period. Stored bounds rely on them, so their rules must not change.
"""
