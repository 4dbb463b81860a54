"""Catalog entry of the scheduling of DAG jobs on executors."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="job_scheduling",
    title="DAG job scheduling",
    summary="Minimise the completion time of Spark-style jobs, or the executors for a target.",
    task="scheduling",
    schema_version=2,
    models="planner.models.job_scheduling",
    solvers="planner.solvers.job_scheduling",
    timeline="planner.models.job_scheduling.table:timeline",
    instances="instances/job_scheduling",
    main_exports={"spark-conf": "spark.conf"},
)
