"""The integer program of a split as a PuLP model, for `planner.formulate`.

`ilp.build_program` minimises the period. Its columns are `on_device` [n], `sent` [n] and the
objective. Its first four rows say that the times of device, uplink, cloud and downlink are each at
most the objective. For the latency, these rows are replaced by one that bounds their sum.
"""

from typing import Any

from planner.models.base.artefacts import Plan
from planner.models.network_split.instance import NetworkSplit
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import to_pulp, values_of
from planner.solvers.formulation import Builder, Formulation, too_large
from planner.solvers.network_split.baselines import answer, best_prefix
from planner.solvers.network_split.ilp import build_program


def _build(instance: NetworkSplit) -> Formulation:
    names = instance.view.names
    edges = range(len(instance.view.tail))
    # Times are scaled by the objective of a quick heuristic, so that the optimum is near 1.
    time_unit = answer(instance, best_prefix(instance)).objective or 1.0

    row_names = ["device_time", "uplink_time", "cloud_time", "downlink_time"]
    row_names += [f"no_return_{edge}" for edge in edges]
    row_names += [f"sends_{edge}" for edge in edges]
    problem, columns = to_pulp(build_program(instance, time_unit), "network_split", row_names)
    if instance.objective_name == "latency":
        link_latency = instance.uplink.latency / time_unit
        problem, columns = _for_latency(problem, columns, len(names), link_latency)

    on_device = columns[: len(names)]
    sent = columns[len(names) : -1]
    objective = columns[-1]

    objective.name = f"scaled_{instance.objective_name}"
    variables = name_variables(
        {
            "on_device": dict(zip(names, on_device, strict=True)),
            "sent": dict(zip(names, sent, strict=True)),
        }
    )

    def decode(_: object) -> Plan:
        plan = answer(instance, values_of(on_device) > 0.5).plan
        assert plan is not None
        return plan

    return Formulation(
        library="pulp",
        model=problem,
        variables=variables,
        objective=instance.objective_name,
        unit="s",
        scale=time_unit,
        scope="every split",
        decode=decode,
    )


def _for_latency(
    period_problem: Any, period_columns: list[Any], nodes: int, link_latency: float
) -> tuple[Any, list[Any]]:
    """Return the program in which the objective bounds the sum of four times, and its columns."""
    from planner.solvers.engines.pulp_model import Subproblem, pulp

    problem = Subproblem(period_problem)
    columns = [problem.copy_variable(column) for column in period_columns]
    on_device, objective = columns[:nodes], columns[-1]
    problem += problem.copy_expression(period_problem.objective)
    uses_cloud = problem.add_variable("uses_cloud", 0, 1)

    # Each of the four rows reads `time - objective <= 0`, so adding `objective` leaves the time.
    device_row, uplink_row, cloud_row, downlink_row, *edge_rows = period_problem.constraints()
    times = [
        problem.copy_expression(row) + objective
        for row in (device_row, uplink_row, cloud_row, downlink_row)
    ]
    problem += pulp.lpSum(times) + link_latency * uses_cloud <= objective, "latency"
    problem.copy_rows(edge_rows)

    # The link's latency is paid as soon as one node is in the cloud.
    for node, is_on_device in enumerate(on_device):
        problem += uses_cloud + is_on_device >= 1, f"uses_cloud_{node}"
    return problem, columns


LINEAR = Builder(build=_build, refuses=lambda instance: too_large(2 * len(instance.view.names)))
