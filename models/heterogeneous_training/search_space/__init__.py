"""The search space of a `model` under cost model 2, its vectorised costs and its lower bounds.

A plan is a *configuration* (parallelism degrees, sharding, micro-batch size), a *placement* (the
GPUs of each pipeline stage) and a *partition* (the layers of each stage). The search and the
certificate checks share these modules. In reading order:

1. `ranges`, `families`: the allowed degrees, and all their combinations as arrays.
2. `part_costs`, `pipeline`: the costs of one layer, and of one placement under many partitions.
3. `bounds`: lower bounds on the iteration time of a configuration.
4. `partitions`, `exhaustion`: enumeration of the plans that the bounds leave open.
5. `checks`, `infeasibility`: why a plan or an instance is infeasible.
"""
