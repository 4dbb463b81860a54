"""The integer program of `milp` for `planner.formulate`."""

from typing import Any

from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.instance import OperatorSharding
from planner.solvers.engines.names import name_variables
from planner.solvers.formulation import Builder, Formulation
from planner.solvers.operator_sharding.milp import ShardingIlp, refuses, time_unit


def _build(instance: OperatorSharding) -> Formulation:
    costs = instance.costs
    program = ShardingIlp(costs, instance.view.limit, time_unit(costs))
    program.make_binary()

    # The binaries are indexed by the name of an operator or parameter, and by a layout.
    families: dict[str, dict[tuple[str, str], Any]] = {
        "signature": {},
        "placement": {},
        "state": {},
    }
    for variable, binaries in zip(costs.variables, program.x, strict=True):
        if isinstance(variable.owner, Node):
            family = families["signature"]
        elif variable.is_state:
            family = families["state"]
        else:
            family = families["placement"]
        for layout, binary in zip(variable.domain, binaries, strict=True):
            family[variable.owner.name, layouts.text(layout)] = binary

    # The resharding variables get names in the model too, but are not returned to the user.
    resharding = {}
    for term, z in zip(costs.terms, program.z, strict=True):
        for (row, column), z_variable in z.items():
            resharding[term.tensor.name, term.name, row, column] = z_variable
    name_variables({"reshard": resharding})

    return Formulation(
        library="pulp",
        model=program.problem,
        variables=name_variables(families),
        objective="step_time",
        unit="s",
        scale=program.unit,
        scope="every plan that respects the pins and the memory limit",
        decode=lambda _: costs.plan(program.rounded().values),
    )


def _refuses(instance: OperatorSharding) -> str | None:
    if instance.pipeline:
        return "pipeline stages are enumerated, without a model; remove `model.gnn.pipeline`"
    return refuses(instance)


LINEAR = Builder(build=_build, refuses=_refuses)
