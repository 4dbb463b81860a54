"""For each problem that ships no enumeration, `optimum(instance)` solves it by brute force."""
