"""The integer programs of a pipeline with fixed degrees, in PuLP.

Read `layer_partition` (for a `model`) or `stage_assignment` (per-layer costs) first, then
`schedule`, which has the objective and the timing constraints of both. Their data come from
`contents`, `candidates`, `durations` and `pass_times`. `decoding` reads a solution, and `builder`
offers the programs to `planner.formulate`. `layer_moves` improves a start under a user's rows.
"""
