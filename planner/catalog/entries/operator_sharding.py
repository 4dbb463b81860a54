"""Catalog entry of operator sharding."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="operator_sharding",
    title="Operator sharding on a device mesh",
    summary="Shard every operator and tensor of a model to minimise the step time (SPMD).",
    task="training",
    schema_version=2,
    models="planner.models.operator_sharding",
    solvers="planner.solvers.operator_sharding",
    expand="planner.models.operator_sharding.expand:expand",
    report="planner.solvers.operator_sharding.report:report",
    from_table="planner.models.operator_sharding.from_table:from_table",
    formulations={"linear": "planner.solvers.operator_sharding.formulation:LINEAR"},
    instances="instances/operator_sharding",
    scenarios={"mesh_shapes": "planner.models.operator_sharding.scenarios:mesh_shapes"},
    choice_scenarios=("mesh_shapes",),
    main_exports={"dtensor": "sharding_plan.py"},
    shortfalls={"megatron-out-of-memory": "exceeds the memory in Megatron-LM"},
)
