"""Gossip in synchronous rounds, each of which is a matching.

`matching_rounds` is the exact method, built on `odd_sets` and `decomposition`. `relaxed` is the
heuristic for large graphs, built on `peeling` and `repair`. `edge_colouring` gives uniform rounds.
"""
