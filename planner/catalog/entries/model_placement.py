"""Catalog entry of model placement."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="model_placement",
    title="Model and LoRA adapter placement",
    summary="Choose which models or adapters stay in GPU memory to cut cold-start latency.",
    task="serving",
    schema_version=2,
    models="planner.models.model_placement",
    solvers="planner.solvers.model_placement",
    expand="planner.models.model_placement.expand:expand",
    enumerate_optimum="planner.models.model_placement.enumeration:optimum",
    from_table="planner.models.model_placement.from_table:from_table",
    formulations={"linear": "planner.solvers.model_placement.formulation:LINEAR"},
    instances="instances/model_placement",
    main_exports={"vllm-models": "servers.txt"},
    shortfalls={
        "load-blocked": "cannot load a requested model",
        "node-saturated": "overloads a node",
    },
)
