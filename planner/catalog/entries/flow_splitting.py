"""Catalog entry of flow splitting."""

from planner.catalog.problem import Problem

_SCENARIOS = "planner.models.flow_splitting.variants.scenarios"

PROBLEM = Problem(
    name="flow_splitting",
    title="Flow splitting and traffic engineering",
    summary="Route collectives or WAN demands to minimise the load of the busiest link.",
    task="networks",
    schema_version=2,
    models="planner.models.flow_splitting",
    solvers="planner.solvers.flow_splitting",
    expand="planner.models.flow_splitting.input.expand:expand",
    labelled="planner.formats.flow_splitting.plans.labelled",
    enumerate_optimum="planner.models.flow_splitting.proofs.enumeration:optimum",
    scenarios={
        "single_link_failures": f"{_SCENARIOS}:single_link_failures",
        "single_spine_failures": f"{_SCENARIOS}:single_spine_failures",
        "random_failures": f"{_SCENARIOS}:random_failures",
    },
    canonical="planner.models.flow_splitting.variants.symmetry:canonical",
    rename="planner.models.flow_splitting.variants.symmetry:rename",
    from_table="planner.models.flow_splitting.reporting.from_table:from_table",
    array_form="planner.models.flow_splitting.array_form:SpineShares",
    formulations={"linear": "planner.solvers.flow_splitting.formulation.builder:LINEAR"},
    instances="instances/flow_splitting",
    failure_fields=("failed_links", "failed_core_links", "failed_switches", "failed_ports"),
    # `frr-policy` always needs the site's addresses.
    main_exports={"frr-policy": "routes.txt", "nccl-env": "nccl.sh", "plan-csv": "paths.csv"},
    shortfalls={"link-overloaded": "overloads a link"},
)
