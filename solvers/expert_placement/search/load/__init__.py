"""Methods that minimise the peak GPU load.

Read `packing_batch` (the packing problems), `swaps` (the descent) and `iterated_search`. `balance`
applies them to EPLB's placement, which `subproblems` divides into independent problems. It calls
its `stages/`, `step_search` for per-step loads, `migration` with `migration_start` for limited
moves, and `replica_duals` for its bound. `replica_layout/` adapts the search to engines' replica
rules. `packing` is the exact method.
"""
