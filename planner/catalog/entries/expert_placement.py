"""Catalog entry of expert placement."""

from planner.catalog.problem import Problem

_SCENARIOS = ("gpu_losses", "node_losses", "expert_losses", "redundancy")

PROBLEM = Problem(
    name="expert_placement",
    title="MoE expert placement",
    summary="Place experts and their replicas on GPUs to balance load or reduce traffic.",
    task="serving",
    schema_version=2,
    models="planner.models.expert_placement",
    solvers="planner.solvers.expert_placement",
    expand="planner.models.expert_placement.input.expand:expand",
    takes_model_name=True,
    from_table="planner.models.expert_placement.reporting.from_table:from_table",
    array_form="planner.models.expert_placement.array_form:ExpertMaps",
    formulations={
        "linear": "planner.solvers.expert_placement.search.linear_model:LINEAR",
        "cp": "planner.solvers.expert_placement.formulation.builder:CP",
    },
    instances="instances/expert_placement",
    failure_fields=("failed_gpus",),
    main_exports={
        "sglang": "placement.json",
        "vllm-ascend": "expert_map.json",
        "eplb": "eplb.json",
        "exflow": "exflow.csv",
    },
    scenarios={
        name: f"planner.models.expert_placement.variants.scenarios:{name}" for name in _SCENARIOS
    },
    shortfalls={
        "experts-exceed-memory": "exceeds the memory",
        "server-does-not-start": "does not start",
        "load-exceeds-memory": "holds too few requests",
        "context-exceeds-model": "refuses its requests",
        "requests-unchecked": "may not hold its requests",
    },
    fatal_shortfalls=("experts-exceed-memory", "server-does-not-start"),
)
