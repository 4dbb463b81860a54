"""The search space of a pipeline, which the searches and the certificate checks share.

`placements` enumerates the contiguous placements. For a `model`, `families` has all
configurations as arrays, built from the `combinations` of degrees, and `checks` says which of them
can run.

`pipeline` evaluates one placement under many partitions, in the arrays of `stage_costs`; `factory`
builds such a pipeline. `critical_paths` and `layer_counts` bound its times without a simulation.
"""
