"""Lower bounds and infeasibility proofs, shared by the methods and the certificate check.

`certificate` has what a result stores, and `check` verifies it.

For loads, read `peaks/` (counting), then `packings` and `replica_sets` (exhaustive search). For
several steps, `shared_replicas` (an LP dual) and `step_packings` (branch and bound) follow. For
traffic, read `locality/` (relaxations) and `partitions` (dynamic programming). `infeasibility` and
`pinned` show that no placement exists.
"""
