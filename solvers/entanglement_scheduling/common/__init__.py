"""What the formulations, searches and baselines share.

`jobs` is their input, and `answers` assembles their output, with the root bound of
`utilisation_lp`. `sizes` says which instances a method takes. `edf/` is the simplest scheduler.
"""
