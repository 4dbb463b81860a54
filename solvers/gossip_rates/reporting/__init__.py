"""The `headline` of an answer, which describes its `links` and compares with current practice."""
