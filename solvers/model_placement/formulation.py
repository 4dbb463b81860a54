"""The mixed-integer program of `ilp.py` as a PuLP model, which users of `formulate` can extend."""

from itertools import product
from typing import Any

from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.view import STATIC
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import to_pulp, values_of
from planner.solvers.formulation import Builder, Formulation, too_large
from planner.solvers.model_placement.ilp import build_program, plan_of

_PAIR_VARIABLES = ("resident", "on_demand", "resident_share", "on_demand_share")
"""In the order of the program's columns; each has a variable per model and node."""


def _refuses(instance: ModelPlacement) -> str | None:
    return too_large(len(_PAIR_VARIABLES) * len(instance.models) * len(instance.view.nodes))


def _build(instance: ModelPlacement) -> Formulation:
    view = instance.view
    problem, columns = to_pulp(build_program(view), "model_placement")

    # Name the columns in their order. The last ones, one per node, say whether the node is used.
    unnamed = iter(columns)
    pairs = list(product(view.models, view.nodes))
    families: dict[str, dict[Any, Any]] = {}
    for family in _PAIR_VARIABLES:
        families[family] = {pair: next(unnamed) for pair in pairs}
    families["uses_node"] = dict(zip(view.nodes, unnamed, strict=True))
    variables = name_variables(families)

    # The program leaves `on_demand` continuous where host memory is ample. A user's constraint on
    # it needs it to be binary.
    for variable in variables["on_demand"].values():
        variable.cat = "Integer"

    return Formulation(
        library="pulp",
        model=problem,
        variables=variables,
        objective="waiting",
        unit="s",
        accuracy="restriction",
        scope="every plan with fixed resident models, not LRU; the nodes in use are not minimised",
        bound_scope=STATIC,
        decode=lambda _: plan_of(view, values_of(columns), keep_idle=True),
    )


LINEAR = Builder(build=_build, refuses=_refuses)
