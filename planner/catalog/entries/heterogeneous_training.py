"""Catalog entry of training over heterogeneous clusters."""

from planner.catalog.problem import Problem

_PACKAGE = "planner.models.heterogeneous_training"

PROBLEM = Problem(
    name="heterogeneous_training",
    title="LLM training on heterogeneous clusters",
    summary="Choose TP, PP, DP, FSDP and layers per stage for one or several kinds of GPU.",
    task="training",
    schema_version=2,
    models=_PACKAGE,
    solvers="planner.solvers.heterogeneous_training",
    expand="planner.models.heterogeneous_training.expand:expand",
    anchor=f"{_PACKAGE}.measured_plans:anchored",
    array_form=f"{_PACKAGE}.array_form:LayerPartitions",
    samples=f"{_PACKAGE}.samples:draw",
    enumerate_optimum=f"{_PACKAGE}.enumeration:optimum",
    report=f"{_PACKAGE}.explain:report",
    main_exports={"megatron": "launch.sh", "torchtitan": "recipe.py", "trl": "sft.yaml"},
    timeline=f"{_PACKAGE}.timeline:timeline",
    formulations={"linear": "planner.solvers.heterogeneous_training.pipeline_methods:LINEAR"},
    instances="instances/heterogeneous_training",
    scenarios={name: f"{_PACKAGE}.scenarios:{name}" for name in ("node_losses", "link_losses")},
)
