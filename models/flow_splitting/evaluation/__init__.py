"""The parts of the evaluator: link loads, subflow counts, violations and warnings.

Start with `outcome.py`. `explicit.py`, `aggregated.py`, `hashed.py` and `paths.py` each evaluate a
step of one family of plans. `by_step.py` chooses among them, and `objectives.py` sums up the steps.
`fluid.py` simulates flow completion times, `startup.py` adds latencies, and `changes.py` compares
two plans.
"""
