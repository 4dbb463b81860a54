"""Bounds and infeasibility proofs that can be verified without a solver.

Start with `certificate` (the stored data), `well_formed` and `check` (its verification), and
`scope` (the plans for which a bound is valid). `utilisation` is the basic LP bound, strengthened by
`conflicts`, `conflict_sets`, `knapsack` and `branching`. `sequences` is a Lagrangian bound over an
`automaton`. `node_use` and `least_use/` hold for any protocol, and `enumeration` is brute force.
`reservations` bounds the plans without a timetable, and `diagnosis/` explains infeasibility.
"""
