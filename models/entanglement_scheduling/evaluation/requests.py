"""The evaluator of an allocation of memories to routers, for requests that arrive at random.

A request needs memories (communication qubits) at every router of its route, and is refused if one
of them has too few free. The plan gives the number of memories of each router. Its objective is the
requests granted per hour, which `costs.loss_network` predicts by a fixed-point iteration.

`view.traffic` describes the requests on each route.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation, Objective, PlanWarning, Violation
from planner.models.entanglement_scheduling.costs.loss_network import equilibrium
from planner.models.entanglement_scheduling.evaluation.allocation import budget_violations
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import AllocationPlan
from planner.models.entanglement_scheduling.view import View

HOUR = 3600
NEGLIGIBLE_RATE = 1e-30
"""Grants per second that count as none. The fixed-point iteration works with logarithms, so a route
that is always refused may get a tiny positive rate instead of zero."""

# Each code has a meaning and an example. A warning also has a suggested fix.
VIOLATIONS = {
    "allocation-mismatch": (
        "An allocation does not suit the workload, the routers or their given memories.",
        "3 memories where the minimum is 4",
    ),
}
WARNINGS = {
    "requests-never-fit": (
        "A router has too few memories for the smallest request of a route.",
        "19 memories for a swap of size 10",
        "Add memories, or raise that router's minimum.",
    ),
    "grants-unsettled": (
        "The fixed point that predicts the grants did not converge.",
        "`retry: 1 us` under overload",
        "Check the allocation in a simulator.",
    ),
}


def evaluate_allocation(instance: EntanglementScheduling, plan: AllocationPlan) -> Evaluation:
    """Return the predicted grants per hour; the value is `None` if the plan is malformed."""
    view = instance.view
    objective = Objective(name="grants", value=None, unit="requests/h", sense="max")
    if where := allocation_mismatch(view, plan):
        mismatch = Violation(code="allocation-mismatch", constraint="topology", where=where)
        return Evaluation(objectives=(objective,), metrics={}, violations=(mismatch,))

    memories = plan.memories
    fixed_point = equilibrium(view.traffic, memories[None])  # A batch of one allocation.
    grants = float(per_hour(fixed_point.grants.sum()))

    # `ample` is the number of memories at which a router practically never refuses a request. Any
    # beyond it, and beyond the router's minimum, are not needed.
    needed = np.minimum(memories, np.maximum(view.traffic.ample, view.network.minimum))
    unrefused_grants = view.traffic.offered.sum()  # Per second, over all routes.
    return Evaluation(
        objectives=(objective.model_copy(update={"value": grants}),),
        metrics={
            "grants_without_refusals": float(per_hour(unrefused_grants)),
            "routers": list(plan.routers),
            "allocation": needed.tolist(),
            "qubits_needed": int(needed.sum()),
            "full_allocation": memories.tolist(),
        },
        violations=tuple(budget_violations(view.with_qubits(memories))),
        warnings=tuple(_warnings(view, memories, fixed_point.has_converged[0])),
    )


def per_hour(grants: Any) -> FloatArray:
    """Convert grants per second to grants per hour; negligible rates become exactly zero."""
    hourly: FloatArray = np.where(grants > NEGLIGIBLE_RATE, HOUR * grants, 0.0)
    return hourly


def allocation_mismatch(view: View, plan: AllocationPlan) -> str | None:
    """Return why an allocation does not suit the workload or the routers; `None` if it does."""
    network = view.network
    if view.instance.workload.kind != "requests":
        return "an allocation alone is a plan only for `workload.kind: requests`"
    if plan.routers != network.names or plan.memories.shape != network.minimum.shape:
        return "the plan must list every router with its memories, in the order of the topology"

    allowed = plan.memories.clip(network.minimum, network.communication_qubits)
    outside_limits = np.flatnonzero(plan.memories != allowed)
    if len(outside_limits):
        node = outside_limits[0]
        limits = f"{network.minimum[node]} to {network.communication_qubits[node]}"
        return f"`{plan.routers[node]}` has {plan.memories[node]} memories, outside {limits}"
    return None


def memory_field(view: View) -> str:
    """Return the input field that limits the memories."""
    has_budget = view.instance.topology.qubit_budget is not None
    return "topology.qubit_budget" if has_budget else "topology.communication_qubits"


def _warnings(view: View, memories: IntArray, has_converged: bool) -> Iterator[PlanWarning]:
    """Yield warnings on routes where no request ever fits, and on a failure to converge."""
    # (routes, routers): the memories that the smallest request of each route needs. Per unit of a
    # request's size, `use` is 1 at the ends of the route, 2 at a repeater and 0 elsewhere.
    smallest_size = view.traffic.smallest  # (routes, 1)
    need = view.traffic.use * smallest_size
    blocked_routes, short_nodes = np.nonzero(need > memories)
    if len(blocked_routes):
        # The message gives the first case as an example.
        index, node = blocked_routes[0], short_nodes[0]
        route = view.traffic.routes[index]
        total_needed = np.maximum(need.max(axis=0), view.network.minimum).sum()
        name = view.network.names[node]
        message = (
            f"No request fits on {len(set(blocked_routes)):,} of {len(need):,} routes: "
            f"`{route[0]}` to `{route[-1]}` needs {need[index, node]} memories at `{name}`, "
            f"which has {memories[node]}."
        )
        if not view.traffic.arrivals[index]:
            message += " Its caller retries for ever."

        field = memory_field(view)
        if total_needed <= (view.instance.topology.qubit_budget or 0):
            field = "topology.nodes"
            minimum = f"`communication_qubits: {need[index, node]}`"
            message += f" The budget covers every route, so give `{name}` the minimum {minimum}."
        else:
            message += f" Serving every route takes {total_needed:,} in all."
        yield PlanWarning(code="requests-never-fit", field=field, message=message)

    if not has_converged:
        message = "The prediction did not converge; check the allocation in a simulator."
        yield PlanWarning(code="grants-unsettled", field="workload.callers", message=message)
