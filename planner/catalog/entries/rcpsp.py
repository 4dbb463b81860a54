"""Catalog entry of resource-constrained project scheduling."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="rcpsp",
    title="Project scheduling (RCPSP)",
    summary="Schedule activities with limited resources for the least makespan or tardiness.",
    task="scheduling",
    schema_version=2,
    models="planner.models.rcpsp",
    solvers="planner.solvers.rcpsp",
    scenarios={"delays": "planner.models.rcpsp.scenarios:delays"},
    timeline="planner.models.rcpsp.table:timeline",
    from_table="planner.models.rcpsp.from_table:from_table",
    formulations={
        "cp": "planner.solvers.rcpsp.formulation:CP",
        "time_indexed": "planner.solvers.rcpsp.formulation:TIME_INDEXED",
    },
    instances="instances/rcpsp",
    main_exports={"gantt-svg": "schedule.svg"},
)
