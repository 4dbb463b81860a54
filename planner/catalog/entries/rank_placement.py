"""Catalog entry of rank placement."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="rank_placement",
    title="Rank order of a training job",
    summary="Choose the nodes of a job and their order to minimise congestion in the fabric.",
    task="training",
    schema_version=2,
    models="planner.models.rank_placement",
    solvers="planner.solvers.rank_placement",
    combinatorial=False,
    expand="planner.models.rank_placement.expand:expand",
    enumerate_optimum="planner.models.rank_placement.enumeration:optimum",
    from_table="planner.models.rank_placement.table:from_table",
    from_text="planner.models.rank_placement.table:from_host_file",
    instances="instances/rank_placement",
    main_exports={"hostfile": "hostfile.txt"},
)
