"""Combinatorial choice of edges.

`select_edges` maximises the algebraic connectivity of k edges. It runs `branch_and_bound` on a
`search_tree`, with bounds from `relaxation`, and `heuristics` that use `local_search` and
`tree_packing`. Independently, `prune` drops edges to reduce the communication cost, and `subgraphs`
runs a method with and without the slow links. `sdp_builder` gives `planner.formulate` that choice
of links.
"""
