"""Methods that minimise the peak GPU load.

Read `greedy` (EPLB), `swaps` (iterated local search), and `balance`, which combines them. It calls
`step_search` for per-step loads, `migration` for limited moves, and `shares` for uneven splits.
`replica_layout` adapts the search to engines' replica rules. `packing_ilp` is the exact method.
"""
