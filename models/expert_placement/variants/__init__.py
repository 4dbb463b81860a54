"""For studies and tests: random `samples`, `scenarios`, and the optimum by `enumeration`."""
