"""Cost tables for the solvers and for verification. The evaluator does not use them."""
