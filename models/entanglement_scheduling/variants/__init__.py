"""Other instances, for studies and tests: random `samples`, and what-if `scenarios`."""
