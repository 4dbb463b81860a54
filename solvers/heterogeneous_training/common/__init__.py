"""What the searches share: the incumbent of a `pipeline_search`, and the `proof` of a bound."""
