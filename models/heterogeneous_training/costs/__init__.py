"""The terms of the objective: the costs of layers, transfers and schedules.

`rules` tells the two cost models of a pipeline apart. `base_view` holds their inputs, and `degrees`
a plan's configuration. A layer is priced by `part_costs` under cost model 2, and otherwise by
`layers`. Both share `network` (with `shared_nics`, `shared_rings` and `spreading`) and `recurrence`
(vectorised 1F1B). `corrections` scales the costs by measured runs. `places` has a stage's GPUs.

`grid` and `graph` are the whole cost models of scattered devices and of layer graphs.
"""
