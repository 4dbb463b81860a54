"""For studies and tests: random instances, what-if scenarios and reference optima."""
