"""Explanations of `rejected` and `unserved` demands and of `infeasible` instances.

`relaxations` lists the changes to the input that are tried as suggested fixes.
"""
