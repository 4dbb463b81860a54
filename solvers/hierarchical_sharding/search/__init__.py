"""The optimum and the front of uniform plans, from tables of costs over vectors of divisors."""
