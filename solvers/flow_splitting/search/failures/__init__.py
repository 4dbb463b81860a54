"""Routing after links fail.

`fallback` gives what a deployed plan does by itself. `replan` finds a plan that is as fast as a new
one and changes few subflows, by `step_repair` and `change_bounds`. For routes per target,
`route_repair` chooses among `repair_candidates`, which `ejection_chains` make from `usable_routes`.
"""
