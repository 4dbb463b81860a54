"""The period bound: read `bisection`, `sweep`, `budgets`, `coverage` and `assignment` in turn."""
