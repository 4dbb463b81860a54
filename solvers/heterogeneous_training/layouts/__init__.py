"""The search for a `model` under cost model 2."""
