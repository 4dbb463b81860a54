"""The rows of details under a headline: demands, causes of rejection, margins and qubits.

A *qubit budget* is a total of communication qubits that the plan may divide among the nodes.
Throughout, `metrics` are those of the plan's evaluation.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np

from planner.models.base.quantities import DURATION
from planner.models.base.readable import Aside, readable
from planner.models.entanglement_scheduling.plan import EntanglementPlan, ReservationPlan
from planner.models.entanglement_scheduling.reporting.causes import cause_of, in_mode_of
from planner.models.entanglement_scheduling.view import View
from planner.solvers.headline import joined

MAX_LISTED = 8
"""Most demands that a row names."""
EXPLAINED = 4
"""Most rejected demands whose cause the answer gives."""

Row = tuple[str, str]
"""A label and its text; an empty label continues the row above."""
ServingPlan = EntanglementPlan | ReservationPlan
"""A periodic timetable of operations, or standing reservations of qubits along routes."""


def listed(view: View, demands: Sequence[int]) -> str:
    """Return the names of some demands as a phrase, with a count in place of a long tail."""
    if len(demands) <= MAX_LISTED + 1:  # A name is hardly longer than "1 more".
        return joined([view.described(demand) for demand in demands])
    names = [view.described(demand) for demand in demands[:MAX_LISTED]]
    return joined([*names, f"{len(demands) - MAX_LISTED:,} more"])


def rejection_rows(view: View, plan: ServingPlan, rejected: Sequence[int]) -> list[Row]:
    """Return rows that say why the first demands are rejected, and that name the others."""
    # The instance may leave the kind of plan open, so state it for the analysis of the causes.
    plan_view = in_mode_of(view, plan)

    by_cause: dict[str, list[int]] = {}
    for demand in rejected[:EXPLAINED]:
        by_cause.setdefault(cause_of(plan_view, plan, demand), []).append(demand)

    texts = []
    for cause, demands in by_cause.items():
        subject = listed(plan_view, demands)
        if len(demands) > 1:  # A change that admits any of them need not admit them all.
            subject += ", each separately"
        texts.append(f"{subject}: {cause}")
    if others := rejected[EXPLAINED:]:
        texts.append(f"also {listed(plan_view, others)}")
    return [("rejected" if index == 0 else "", text) for index, text in enumerate(texts)]


def distillation_rows(view: View, plan: EntanglementPlan) -> Iterator[Row]:
    """Yield the demands whose protocols distil, which reservations never do."""
    if plan.protocol is None:
        return
    distilling = [
        demand
        for demand, protocol in zip(plan.demand.tolist(), plan.protocol.tolist(), strict=True)
        if any(operation.kind == "distil" for operation in plan.protocols[protocol].operations)
    ]
    if distilling:
        yield "distils", f"for {listed(view, distilling)}; reservations do not distil"


def margins(view: View, plan: EntanglementPlan, metrics: Mapping[str, Any]) -> str:
    """Return the smallest surplus of an admitted demand in rate, and in delivered fidelity."""
    # A `confidence` needs more than the mean rate, so the surplus is that in the chance of a pair.
    # `plan.demand` lists the admitted demands, and the metrics have an entry for each of them.
    specs = [view.demands[demand] for demand in plan.demand]
    least_success = [
        spec.request.least_success(spec.period, lanes)
        for spec, lanes in zip(specs, metrics["lanes"], strict=True)
    ]
    rate_surplus = np.divide(metrics["success"], least_success) - 1
    slowest = view.described(plan.demand[rate_surplus.argmin()])

    requirements = (spec.ends_and_fidelity for spec in specs)
    min_fidelities = [fidelity for _, _, fidelity in requirements]
    fidelity_surplus = np.subtract(metrics["fidelity_decohered"], min_fidelities)
    noisiest = view.described(plan.demand[fidelity_surplus.argmin()])
    return (
        f"The smallest surplus in rate is {100 * rate_surplus.min():z.2f} %, for {slowest}. "
        f"The smallest in fidelity is {fidelity_surplus.min():z.4f}, for {noisiest}."
    )


def jitter_rows(view: View, plan: EntanglementPlan, metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield the demand whose pairs arrive least regularly, unless no deviation is known."""
    deviations = metrics.get("pair_gap_deviations", ())
    known = [row for row, deviation in enumerate(deviations) if deviation is not None]
    if not known:
        return

    row = max(known, key=deviations.__getitem__)
    deviation = readable(deviations[row], DURATION)
    mean = readable(1 / metrics["delivered_rate"][row], DURATION)
    text = (
        f"The largest standard deviation of the time between delivered pairs is {deviation}, "
        f"for {view.described(plan.demand[row])}, whose mean is {mean}."
    )
    yield "jitter", Aside(text)


def allocation_rows(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield the communication qubits of each node, if a budget leaves them to the plan."""
    if "allocation" in metrics:
        yield "qubits", _by_node(metrics, "allocation")


def unused_budget_rows(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield rows that say where to put the qubits of a budget that the plan does not need."""
    # Both metrics exist only with a qubit budget. `full_allocation` divides all of it among the
    # nodes: first the qubits that the plan needs, and then the rest in proportion to their use.
    needed = metrics.get("qubits_needed", 0)
    budget = sum(metrics.get("full_allocation", ()))
    if needed < budget:
        full = _by_node(metrics, "full_allocation")
        yield "budget", f"The plan needs only {needed:,} of the {budget:,} qubits."
        yield "", Aside(f"To use all, put {full}.")


def _by_node(metrics: Mapping[str, Any], name: str) -> str:
    """Return a metric with one count per node as text; `routers` has the names of the nodes."""
    counts = zip(metrics["routers"], metrics[name], strict=True)
    return ", ".join(f"{count:,} at {node}" for node, count in counts)
