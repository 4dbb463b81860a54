"""Catalog entry of splitting a neural network."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="network_split",
    title="Split inference on device and cloud",
    summary="Choose which layers of a neural network run on the device and which in the cloud.",
    task="serving",
    schema_version=2,
    models="planner.models.network_split",
    solvers="planner.solvers.network_split",
    enumerate_optimum="planner.models.network_split.enumeration:optimum",
    from_table="planner.models.network_split.from_table:from_table",
    formulations={"linear": "planner.solvers.network_split.formulation:LINEAR"},
    instances="instances/network_split",
    main_exports={"split-points": "split.json"},
)
