"""Cost tables that the methods and the certificate check share; the evaluator uses none."""
