"""What is said of a solved plan: its `headline`, its `explanation`, and `advice` on changes.

The headline consists of the `decision`, `remarks` and `comparisons`.
"""
