"""Methods that minimise the peak GPU load.

Read `swaps` (iterated local search), and `balance`, which applies it to EPLB's placement. It calls
`step_search` for per-step loads, `migration` for limited moves, and `replica_duals` for its bound.
`replica_layout` adapts the search to engines' replica rules. `packing` is the exact method.
"""
