"""Catalog entry of batch overlap."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="batch_overlap",
    title="Dual-batch overlap",
    summary="Split a batch so that one micro-batch computes while another communicates.",
    task="serving",
    schema_version=2,
    models="planner.models.batch_overlap",
    solvers="planner.solvers.batch_overlap",
    expand="planner.models.batch_overlap.expand:expand",
    timeline="planner.models.batch_overlap.plan:timeline",
    instances="instances/batch_overlap",
    main_exports={"overlap-flags": "flags.txt"},
    shortfalls={"batch-over-memory": "exceeds the memory"},
)
