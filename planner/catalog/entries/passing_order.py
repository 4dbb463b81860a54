"""Catalog entry of passing orders."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="passing_order",
    title="Passing order of robots (MAPF)",
    summary="Order robots where their fixed paths cross, without deadlock and with least delay.",
    task="scheduling",
    schema_version=2,
    models="planner.models.passing_order",
    solvers="planner.solvers.passing_order",
    scenarios={"late_robot": "planner.models.passing_order.scenarios:late_robot"},
    timeline="planner.models.passing_order.table:timeline",
    from_table="planner.models.passing_order.from_table:from_table",
    instances="instances/passing_order",
    main_exports={"gantt-csv": "schedule.csv"},
)
