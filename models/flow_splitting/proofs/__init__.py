"""Lower bounds and infeasibility proofs.

`certificate.py` defines the proofs, which `check.py` recomputes with `bounds.py`. `degree.py` and
`metric.py` bound the time of any plan, `pairs.py` and `costs/counting.py` that of unsplittable
flows, and `budget_bound.py` that within subflow budgets. `enumeration.py` solves small steps
exactly. `subflow_count.py` bounds the subflows; `reachability.py` proves infeasibility.
"""
