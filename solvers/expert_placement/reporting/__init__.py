"""The answer that a person reads.

`headline` completes the comparison of `balance` or `traffic`, which share their `wording`.
`rivals` places and scores the baselines, and `figures` gives the numbers that rank plans.
"""
