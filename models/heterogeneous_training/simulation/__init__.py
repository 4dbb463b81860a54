"""The simulation of one training iteration of a pipeline plan.

Read `iteration` first. It prices the stages of a `placed_plan` by `layout_model` (cost model 2) or
`per_layer_model`; `sailor` replaces its network and schedule if there is a `sailor_network`.
`traffic`, `transports` and `pacing` derive its bytes, its NCCL networks and its slowest links.
"""
