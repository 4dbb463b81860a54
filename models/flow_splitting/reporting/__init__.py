"""What users see: the question, the metrics, the plan as a table, and its bottleneck."""
