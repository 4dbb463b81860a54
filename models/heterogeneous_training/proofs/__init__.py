"""Lower bounds, certificates and their verification.

Read `certificate` and `check` first. The bounds and exhaustive searches are in `layouts` (a `model`
under cost model 2), `profiles` (per-layer costs), `grids` and `graphs`; `effort` limits their work.
`measured_plans` are exempt from bounds, and `rejections` says why an instance has no plan.
"""
