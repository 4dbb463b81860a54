"""The per-layer cost model: measured `profiles`, and dense models under cost model 1.

Read `layers` (the costs of a layer) and `cost_model` (those of a stage) first; `sailor` replaces
the network and the schedule if the instance has a `sailor_network`. The lower bounds follow, from
the weakest to the strongest: `work_bound`, `pooled` and `contiguous`.
"""
