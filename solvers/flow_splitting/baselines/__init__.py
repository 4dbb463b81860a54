"""Baselines: routing schemes in current use, with which plans are compared.

`ecmp.py` is hashed routing, from `ecmp_sampling.py`, `leaf_spine_hash.py` and `hop_by_hop.py`;
`queue_pairs.py` tunes it.
`wcmp.py`, `tables.py`, `ethereal.py`, `lpt.py` and `greedy_online.py` implement one scheme each.
`contenders.py` defines the schemes that users compare. The baseline `greedy_paths` is in
`search/graph/`, since it is also the initial plan of the searches there.
"""
