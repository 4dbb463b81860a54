"""The levels of a cluster: their links (`machine`) and their sharding degrees (`divisors`)."""
