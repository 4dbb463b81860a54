"""Catalog entry of gradient compression."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="gradient_compression",
    title="Gradient compression per layer",
    summary="Choose each layer's rank, bit width or sparsity within an error budget.",
    task="training",
    schema_version=2,
    models="planner.models.gradient_compression",
    solvers="planner.solvers.gradient_compression",
    expand="planner.models.gradient_compression.expand:expand",
    from_table="planner.models.gradient_compression.from_table:from_table",
    instances="instances/gradient_compression",
    main_exports={"layer-settings": "settings.json"},
)
