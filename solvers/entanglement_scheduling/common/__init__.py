"""What the formulations, searches and baselines share.

`jobs` is their input, and `answers` assembles their output, with the `root_bounds` that rest on
`utilisation_lp`. `sizes` says which instances a method takes. `edf/` is the simplest scheduler.
"""
