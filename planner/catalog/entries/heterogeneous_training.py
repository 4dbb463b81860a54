"""Catalog entry of training over unlike clusters."""

from planner.catalog.problem import Problem

_ROOM = "planner.models.heterogeneous_training"

PROBLEM = Problem(
    name="heterogeneous_training",
    title="LLM training on heterogeneous clusters",
    summary="Choose TP, PP, DP, FSDP and layers per stage for one or several kinds of GPU.",
    task="training",
    models=_ROOM,
    solvers="planner.solvers.heterogeneous_training",
    expand="planner.models.heterogeneous_training.expand:expand",
    samples=f"{_ROOM}.samples:draw",
    enumerate_optimum=f"{_ROOM}.enumeration:optimum",
    report=f"{_ROOM}.explain:report",
    timeline=f"{_ROOM}.timeline:timeline",
    formulations={"linear": "planner.solvers.heterogeneous_training.formulation:LINEAR"},
    instances="instances/heterogeneous_training",
    scenarios={name: f"{_ROOM}.scenarios:{name}" for name in ("node_losses", "link_losses")},
)
