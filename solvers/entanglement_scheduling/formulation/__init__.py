"""The CP-SAT models.

`jobs` is their input, `scarce_pools` and `symmetry` presolve it, and `interval_model` is the
scheduling model. `pool_sizes` is the master problem for a qubit budget.
"""
