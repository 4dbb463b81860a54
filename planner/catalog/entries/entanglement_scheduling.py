"""Catalog entry of entanglement scheduling."""

from planner.catalog.problem import Problem

_SCENARIOS = "planner.models.entanglement_scheduling.variants.scenarios"

PROBLEM = Problem(
    name="entanglement_scheduling",
    title="Entanglement scheduling",
    summary="Admit demands in a quantum network and schedule their repeater protocols.",
    task="networks",
    schema_version=2,
    unversioned_data={"mode": "timetable"},
    models="planner.models.entanglement_scheduling",
    solvers="planner.solvers.entanglement_scheduling",
    enumerate_optimum="planner.models.entanglement_scheduling.proofs.enumeration:optimum",
    report="planner.models.entanglement_scheduling.reporting.report:report",
    scenarios={
        "demand_removed": f"{_SCENARIOS}:demand_removed",
        "single_link_failures": f"{_SCENARIOS}:single_link_failures",
    },
    timeline="planner.models.entanglement_scheduling.reporting.timeline:timeline",
    array_form="planner.models.entanglement_scheduling.array_form:StartSlots",
    labelled="planner.formats.entanglement_scheduling.quantum.labelled",
    formulations={
        "cp": "planner.solvers.entanglement_scheduling.formulation.builder:CP",
        "reservations": "planner.solvers.entanglement_scheduling.formulation.builder:ILP",
    },
    linear="reservations",
    choice_scenarios=("demand_removed",),
    main_exports={"sequence": "run.py", "node-timetable": "timetable.json"},
    instances="instances/entanglement_scheduling",
    shortfalls={
        "fidelity-missed": "misses the requested fidelity",
        "heralding-too-slow": "leaves no time for heralding",
        "success-low": "misses the requested rate",
    },
)
