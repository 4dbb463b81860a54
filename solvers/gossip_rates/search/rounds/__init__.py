"""Gossip in synchronous rounds, each of which is a matching.

`matching_rounds` is the exact method, and `relaxed` the heuristic for large graphs; both build on
`common/matchings/`. `greedy_pairs` chooses the pairs of an exported schedule for one-peer SGD.
"""
