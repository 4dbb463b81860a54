"""Certificates and their verification. Read `certificate`, then `check`.

`bounds/`, `duals` and `normalisation` give the dual bounds of the convex objectives. `branch_tree`
and `spanning_trees` bound edge selection, and `infeasible` checks witnesses of infeasibility.
"""
