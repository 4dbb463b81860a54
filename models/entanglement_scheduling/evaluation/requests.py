"""The evaluator of an allocation of memories for random requests."""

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
    """Return the predicted grants per hour; they are unknown if the plan does not suit."""
    view, memories = instance.view, plan.memories
    objective = Objective(name="grants", value=None, unit="requests/h", sense="max")
    if where := allocation_mismatch(view, plan):
        mismatch = Violation(code="allocation-mismatch", constraint="topology", where=where)
        return Evaluation(objectives=(objective,), metrics={}, violations=(mismatch,))
    state = equilibrium(view.traffic, memories[None])
    needed = np.minimum(memories, np.maximum(view.traffic.ample, view.network.minimum))
    return Evaluation(
        objectives=(objective.model_copy(update={"value": float(per_hour(state.grants.sum()))}),),
        metrics={
            "grants_without_refusals": float(per_hour(view.traffic.offered.sum())),
            "routers": list(plan.routers),
            "allocation": needed.tolist(),
            "qubits_needed": int(needed.sum()),
            "full_allocation": memories.tolist(),
        },
        violations=tuple(budget_violations(view.with_qubits(memories))),
        warnings=tuple(_warnings(view, memories, state.has_converged[0])),
    )


def per_hour(grants: Any) -> FloatArray:
    """Convert grants per second; a caller that waits for ever gets exactly none."""
    return np.where(grants > 1e-30, HOUR * grants, 0.0)


def allocation_mismatch(view: View, plan: AllocationPlan) -> str | None:
    """Return why an allocation does not suit the workload or the routers, if so."""
    network = view.network
    if view.instance.workload.kind != "requests":
        return "an allocation alone is a plan only for `workload.kind: requests`"
    if plan.routers != network.names or plan.memories.shape != network.minimum.shape:
        return "the plan must list every router with its memories, in the order of the topology"
    allowed = plan.memories.clip(network.minimum, network.communication)
    for node in np.flatnonzero(plan.memories != allowed):
        limits = f"{network.minimum[node]} to {network.communication[node]}"
        return f"`{plan.routers[node]}` has {plan.memories[node]} memories, outside {limits}"
    return None


def memory_field(view: View) -> str:
    """Return the input field that limits the memories."""
    has_budget = view.instance.topology.qubit_budget is not None
    return "topology.qubit_budget" if has_budget else "topology.communication_qubits"


def _warnings(view: View, memories: IntArray, has_converged: bool) -> Iterator[PlanWarning]:
    need = view.traffic.use * view.traffic.smallest
    streams, nodes = np.nonzero(need > memories)
    if len(streams):
        route, node = view.traffic.routes[streams[0]], nodes[0]
        least = np.maximum(need.max(axis=0), view.network.minimum).sum()
        message = (
            f"No request fits on {len(set(streams)):,} of {len(need):,} routes, and retries there "
            f"never end: `{route[0]}` to `{route[-1]}` needs {need[streams[0], node]} "
            f"memories at `{view.network.names[node]}`, which has {memories[node]}. "
            f"Serving every route takes {least:,} in all."
        )
        yield PlanWarning(code="requests-never-fit", field=memory_field(view), message=message)
    if not has_converged:
        message = "The prediction did not converge; check the allocation in a simulator."
        yield PlanWarning(code="grants-unsettled", field="workload.callers", message=message)
