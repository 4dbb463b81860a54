"""What a user reads: the `question`, the plan as a `table`, and its bottlenecks in `explain`.

`from_table` reads an edited table. `metrics` defines the metrics, and `limit_fields` their limits.
"""
