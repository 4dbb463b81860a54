"""The evaluator of an allocation for random requests, with its table and its explanation."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation, Objective, PlanWarning, Reason, Violation
from planner.models.base.quantities import PERCENT
from planner.models.base.table import Column, Table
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
REASONS = {
    "router-refuses": ("A router that refuses random requests (`planner explain`).", "62 %"),
}


def evaluate_allocation(instance: EntanglementScheduling, plan: AllocationPlan) -> Evaluation:
    """Return the predicted grants per hour; they are unknown if the plan does not suit."""
    view, memories = instance.view, plan.memories
    objective = Objective(name="grants", value=None, unit="requests/h", sense="max")
    if where := _mismatch(view, plan):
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


def _mismatch(view: View, plan: AllocationPlan) -> str | None:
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


def _field(view: View) -> str:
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
        yield PlanWarning(code="requests-never-fit", field=_field(view), message=message)
    if not has_converged:
        message = "The prediction did not converge; check the allocation in a simulator."
        yield PlanWarning(code="grants-unsettled", field="workload.callers", message=message)


def allocation_table(instance: EntanglementScheduling, plan: AllocationPlan) -> Table:
    """Return each router's memories, its share of first tries refused, and its callers' grants."""
    if _mismatch(instance.view, plan):
        return Table("routers", 0, lambda _: [])
    traffic = instance.view.traffic
    state = equilibrium(traffic, plan.memories[None])
    is_possible = traffic.need <= plan.memories[:, None, None]
    refusal = 1 - np.exp(state.log_fit[0]) * is_possible
    offered = (traffic.roles.T @ (traffic.offered[:, None] * traffic.share)).reshape(refusal.shape)
    refused = (offered * refusal).sum(axis=(1, 2)) / offered.sum(axis=(1, 2)).clip(1e-300)
    sources = [plan.routers.index(route[0]) for route in traffic.routes]
    grants = per_hour(np.bincount(sources, state.grants[0], len(plan.routers)))
    columns = [
        Column("router", np.array(plan.routers, dtype=object)),
        Column("memories", plan.memories),
        Column("first tries refused", refused.round(3), PERCENT),
        Column("grants to its callers", grants, "requests/h"),
    ]
    return Table.of("routers", columns)


def explain_allocation(
    instance: EntanglementScheduling, plan: AllocationPlan, _: object
) -> Iterator[Reason]:
    """Yield the three routers that refuse the largest share of first tries."""
    view, (_, _, refused, _) = instance.view, allocation_table(instance, plan).columns
    for node in np.argsort(-refused.values, kind="stable")[:3]:
        if share := refused.values[node]:
            message = (
                f"With {plan.memories[node]:,} memories it refuses {100 * share:.3g} % of first "
                f"tries, and with {view.traffic.ample[node]:,} next to none."
            )
            where = plan.routers[node]
            yield Reason(
                code="router-refuses", constraint=_field(view), where=where, message=message
            )


class Memories(ArrayForm):
    """Allocations as arrays, for `planner.evaluator`."""

    quantity = "memories of each router"
    is_integer = True

    def __init__(self, instance: EntanglementScheduling) -> None:
        self._network, self._traffic = instance.view.network, instance.view.traffic
        self.axes = {"router": self._network.names}
        self.work_size = self._traffic.work_size

    def score(self, plans: IntArray) -> Scores:
        """Predict the grants per hour of `plans[plan, router]`."""
        network = self._network
        allowed = plans.clip(network.minimum, network.communication)
        suits = (plans == allowed).all(axis=1)
        grants = per_hour(equilibrium(self._traffic, allowed).grants.sum(axis=1))
        return Scores(np.where(suits, grants, np.nan), suits & network.affords(plans))

    def plan(self, array: IntArray) -> AllocationPlan:
        """Return the allocation with the routers' names."""
        return AllocationPlan(routers=self._network.names, memories=array)

    def array(self, plan: AllocationPlan) -> IntArray:
        """Return the memories of an allocation to the same routers."""
        if getattr(plan, "routers", None) != self._network.names:
            raise CapabilityError("the plan is no allocation to the routers of this instance")
        return plan.memories
