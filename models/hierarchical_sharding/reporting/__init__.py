"""A result in words and tables: the question, the metrics, the plan and its bottlenecks."""
