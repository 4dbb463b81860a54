"""The quantities of a quantum plan that `constraints` can limit: admissions and routes."""

from collections.abc import Iterable, Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.constraints.rule import Rule
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    Link,
    Protocol,
    ReservationPlan,
)
from planner.models.entanglement_scheduling.view import View, demand_names

AnyPlan = EntanglementPlan | ReservationPlan | AllocationPlan
Route = tuple[int, Iterable[int]]
"""A demand, and the links on which it may be served."""
_DEMAND = "a demand's `name`; without one, `demand0`, `demand1` and so on, or `task0`"


def links_of(protocol: Protocol) -> list[int]:
    """Return the links on which a protocol generates pairs."""
    return [step.link for step in protocol.operations if isinstance(step, Link)]


def visited_entries(view: View, demand: int, links: Iterable[int]) -> list[int]:
    """Return the entries of `visits` that are 1 if a demand uses these links."""
    nodes = np.unique(view.network.ends[list(links)])
    entries: list[int] = (demand * len(view.network.names) + nodes).tolist()
    return entries


def _demand_cells(instance: EntanglementScheduling) -> Cells:
    names = demand_names(instance)
    demands = np.arange(len(names))
    return Cells(columns={"demand": Column(names, demands)}, entry=demands)


def _visit_cells(instance: EntanglementScheduling) -> Cells:
    """Return a cell for each demand and node; the nodes of one demand are consecutive."""
    demands = demand_names(instance)
    nodes = [node.name for node in instance.topology.graph().nodes]
    entry = np.arange(len(demands) * len(nodes))
    demand, node = np.divmod(entry, len(nodes))
    return Cells({"demand": Column(demands, demand), "node": Column(nodes, node)}, entry)


def _admitted(
    instance: EntanglementScheduling, plan: AnyPlan, evaluation: Evaluation
) -> FloatArray | None:
    if isinstance(plan, AllocationPlan) or not evaluation.metrics:  # A malformed plan has none.
        return None
    return np.isin(np.arange(len(instance.view.demands)), plan.demand).astype(float)


def _visits(
    instance: EntanglementScheduling, plan: AnyPlan, evaluation: Evaluation
) -> FloatArray | None:
    if isinstance(plan, AllocationPlan) or not evaluation.metrics:
        return None

    routes: list[Route] = []
    if isinstance(plan, ReservationPlan):
        routes += [(each.demand, each.links) for each in plan.reservations]
    elif plan.protocol is not None:
        for demand, protocol in zip(plan.demand.tolist(), plan.protocol.tolist(), strict=True):
            routes.append((demand, links_of(plan.protocols[protocol])))

    view = instance.view
    visits = np.zeros(len(view.demands) * len(view.network.names))
    for demand, links in routes:
        visits[visited_entries(view, demand, links)] = 1
    return visits


def _refuses_admitted(instance: EntanglementScheduling, _: bool) -> tuple[str, str] | None:
    if instance.workload.kind == "requests":
        return "random requests take no constraints", "List the users as `workload.demands`."
    return None


def _refuses_visits(instance: EntanglementScheduling, _: bool) -> tuple[str, str] | None:
    if instance.workload.kind == "tasks":
        return "rigid tasks have no routes", "Write `sum: admitted`, and list the tasks."
    return _refuses_admitted(instance, _)


ADMITTED = PlanQuantity(
    name="admitted",
    meaning="1 if a demand is served, and otherwise 0.",
    columns={"demand": _DEMAND},
    cells=_demand_cells,
    values=_admitted,
    is_integer=True,
    refuses=_refuses_admitted,
)
VISITS = PlanQuantity(
    name="visits",
    meaning="1 if a demand is served on a route that includes a node, and otherwise 0.",
    columns={"demand": _DEMAND, "node": "a repeater or an end node"},
    cells=_visit_cells,
    values=_visits,
    is_integer=True,
    refuses=_refuses_visits,
)
QUANTITIES = (ADMITTED, VISITS)


def meets_with_routes(
    view: View, rule: Rule, routes: Sequence[Route], is_used: BoolArray
) -> BoolArray:
    """Return which plans meet a rule, given the routes that they use as `is_used[plan, route]`."""
    values = np.zeros((len(is_used), rule.matrix.shape[1]))
    for position, (demand, links) in enumerate(routes):
        entries = visited_entries(view, demand, links) if rule.quantity is VISITS else [demand]
        values[np.ix_(is_used[:, position], entries)] = 1
    return rule.is_met(values)
