"""The `headline` of an answer, which compares the plan with current practice."""
