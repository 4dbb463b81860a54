"""Catalog entry of checkpoint re-sharding."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="checkpoint_resharding",
    title="Checkpoint resharding",
    summary="Move sharded training state to another parallel layout with the least traffic.",
    task="training",
    schema_version=2,
    models="planner.models.checkpoint_resharding",
    solvers="planner.solvers.checkpoint_resharding",
    expand="planner.models.checkpoint_resharding.expand:expand",
    instances="instances/checkpoint_resharding",
)
