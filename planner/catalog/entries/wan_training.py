"""Catalog entry of training over wide-area links."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="wan_training",
    title="Training across data centres",
    summary="Choose sync interval, fragments and quantisation for DiLoCo-style training.",
    task="training",
    schema_version=2,
    models="planner.models.wan_training",
    solvers="planner.solvers.wan_training",
    expand="planner.models.wan_training.expand:expand",
    enumerate_optimum="planner.models.wan_training.verification:optimum",
    instances="instances/wan_training",
    main_exports={"variants-csv": "variants.csv"},
    shortfalls={"link-below-target": "misses the target utilisation"},
)
