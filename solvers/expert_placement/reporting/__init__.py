"""The answer that a person reads: a placement, compared with its baselines.

`headline` is the entry point. It takes the comparison from `balance` for load objectives, or from
`traffic` for the others, and both use the phrases in `wording`. `rivals` builds and scores the
baseline placements, and `figures` gives the numbers by which plans are ranked.
"""
