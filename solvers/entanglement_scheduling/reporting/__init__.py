"""The `headline` of an answer: the decision, and its comparison with the baselines."""
