"""What searches, baselines and formulations share.

`answers` wraps every method. `greedy` is EPLB's heuristic, `shares` divides tokens among replicas,
`pins` repairs placements, and `symmetry` relabels interchangeable GPUs. `applicability` says
which instances each method supports, `scores` how plans compare, and `margins` which differences
count. `swap_ranges` says where a replica can move under an engine's replica rule.
"""
