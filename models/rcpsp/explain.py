"""Explains what limits a schedule, in terms of the input fields.

The explanation has up to four parts, in this order:

1. The *critical chain*: activities of which each keeps the next from starting earlier.
2. The bottleneck that the proof of the lower bound names, which no plan can avoid.
3. The budgets and breaks that lengthen the chain.
4. The release time at which the chain begins, and the activities that miss their due dates.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.rcpsp.certificate import (
    BoundsCertificate,
    CliqueProof,
    EnergyProof,
    OverrunProof,
    PricesProof,
    Proof,
    RcpspCertificate,
    RefutationProof,
    TreeProof,
    WindowProof,
)
from planner.models.rcpsp.critical_chain import critical, late_activities
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.models.rcpsp.view import View
from planner.models.rcpsp.wording import SHOWN, dated, listed

# For each code: its meaning, and an example.
REASONS = {
    "binding-release": ("The critical chain waits for an `earliest_start`.", "`delivery`"),
    "binding-due": ("An activity ends after its `due`.", "`test`"),
    "binding-budget": ("A budget that is too small for a faster mode.", "`money`"),
    "binding-break": ("Breaks delay an activity of the critical chain.", "`electrician`"),
    "binding-chain": (
        "The critical chain: each activity keeps the next from starting earlier (`planner "
        "explain`).",
        "`racks, cables, test`",
    ),
    "binding-resource": (
        "A resource, or an interval of it, that is a bottleneck in every schedule.",
        "`crew`",
    ),
    "binding-clique": (
        "Activities of which no two can ever run at once.",
        "lifts that share a crane",
    ),
    "binding-refutation": (
        "Deductions about starts and orders exclude an earlier end.",
        "the activities that occur in most of them",
    ),
}


def explain(instance: Rcpsp, plan: RcpspPlan, certificate: RcpspCertificate | None) -> list[Reason]:
    """Return the binding constraints of a plan, and the bottleneck that its certificate proves."""
    project = instance.project
    chain = critical(project, plan)
    reasons = [
        Reason(
            code="binding-chain",
            constraint="activities",
            where=listed(instance.view, chain),
            message=(
                "Each keeps the next from starting earlier, through a precedence or a shared "
                "resource."
            ),
        )
    ]

    if isinstance(certificate, BoundsCertificate):
        bottleneck = _bottleneck(instance, certificate.proof)
        if bottleneck is not None:
            reasons.append(bottleneck)

    reasons += _resource_reasons(project, plan, chain)
    reasons += _release_reasons(instance, plan, chain[0])
    if project.minimises_tardiness:
        reasons += _due_reasons(instance, plan)
    return reasons


def _bottleneck(instance: Rcpsp, proof: Proof) -> Reason | None:
    """Return the resources or activities that a proof rests on, if it names any.

    A proof with a `horizon` shows that no schedule ends by that period.
    """
    view = instance.view
    if isinstance(proof, EnergyProof | WindowProof):
        return _energy_reason(view, proof)
    if isinstance(proof, CliqueProof):
        return Reason(
            code="binding-clique",
            constraint="activities",
            where=listed(view, proof.members.tolist()),
            message="No two of these can run at once in any schedule.",
        )
    if isinstance(proof, RefutationProof):
        return _refutation_reason(view, proof)
    if isinstance(proof, TreeProof):
        return Reason(
            code="binding-refutation",
            constraint="activities",
            where=listed(view, _most_mentioned(proof.branches)) or "all",
            message=f"No choice of modes and starts ends by {proof.horizon}.",
        )
    if isinstance(proof, PricesProof):
        return _prices_reason(view, proof)
    if isinstance(proof, OverrunProof):
        return _overrun_reason(instance.project, proof)
    return None


def _energy_reason(view: View, proof: EnergyProof | WindowProof) -> Reason:
    """Name the resource whose work exceeds its capacity, in one interval or over the project."""
    if isinstance(proof, WindowProof):
        message = (
            f"Periods {proof.begin} to {proof.end} would be overloaded if the project ended "
            f"by {proof.horizon}."
        )
    else:
        message = "The total work on this resource takes that long."
    return Reason(
        code="binding-resource",
        constraint=f"resources[{proof.resource}].capacity",
        where=view.resource_names[proof.resource],
        message=message,
    )


def _refutation_reason(view: View, proof: RefutationProof) -> Reason:
    if len(proof.steps):
        outcome = f"{len(proof.steps)} deductions about starts and orders lead to a contradiction"
    else:
        outcome = "some interval would be overloaded"

    # This proof counts time in multiples of the GCD of all durations and lags.
    return Reason(
        code="binding-refutation",
        constraint="activities",
        where=listed(view, _most_mentioned(proof.steps)) or "all",
        message=f"If the project ended by {proof.horizon * view.time_gcd}, {outcome}.",
    )


def _most_mentioned(steps: IntArray) -> list[int]:
    """Return the activities in rows of (kind, activity, operand), the most frequent first."""
    # The slice also works for an empty table, which may have no columns.
    activities, counts = np.unique(steps[:, 1:2], return_counts=True)
    by_frequency: list[int] = activities[np.argsort(-counts, kind="stable")].tolist()
    return by_frequency


def _prices_reason(view: View, proof: PricesProof) -> Reason | None:
    """Name the resources whose capacities a Lagrangian bound rests on.

    These have a positive entry in `proof.resources`, which holds one multiplier per resource.
    """
    if not proof.resources.any():
        return None
    return Reason(
        code="binding-resource",
        constraint="resources",
        where=", ".join(view.resource_names[k] for k in np.flatnonzero(proof.resources)),
        message="With any modes, an earlier end would exceed the capacity of these resources.",
    )


def _overrun_reason(project: Project, proof: OverrunProof) -> Reason | None:
    """Name the resources whose capacities a time-indexed Lagrangian bound rests on.

    These have a positive multiplier. A budget has a single one, and a renewable resource has one
    in each period. So has each `rounded` copy, whose entry c stands for renewable resource c mod r.
    """
    renewable = np.flatnonzero(project.renewable)
    resource_of_column = renewable
    if proof.rounded is not None and len(proof.rounded):
        resource_of_column = np.r_[renewable, renewable[proof.rounded % len(renewable)]]
    by_period = proof.periods.reshape(proof.horizon, len(resource_of_column))

    is_priced = np.zeros(len(project.capacity), bool)
    is_priced[resource_of_column[by_period.any(axis=0)]] = True
    is_priced[~project.renewable] = proof.budgets > 0
    if not is_priced.any():
        return None
    return Reason(
        code="binding-resource",
        constraint="resources",
        where=", ".join(project.relaxed.resource_names[k] for k in np.flatnonzero(is_priced)),
        message=f"With any modes, ending by {proof.horizon} would exceed these capacities.",
    )


def _resource_reasons(project: Project, plan: RcpspPlan, chain: list[int]) -> Iterator[Reason]:
    """Yield the budgets and the breaks that make activities of the critical chain end later."""
    view = project.realised(plan)  # Its durations include the pauses for breaks.
    chosen = project.chosen(plan)  # The mode of each activity.
    end = plan.start + view.duration
    # From `ready` until its start, an activity waits only for a break to end.
    ready = project.ready(plan)

    # The modes of all activities share one axis. Mode k would replace the mode `replaced[k]`.
    replaced = chosen[project.activity_of]
    is_faster = project.usable & (project.duration < project.duration[replaced])
    is_faster &= np.isin(project.activity_of, chain)

    # Entry [k, r] is what the whole plan would consume of resource r after a switch to mode k.
    total_if_chosen = project.demand[chosen].sum(axis=0) + project.demand - project.demand[replaced]

    for resource, name in enumerate(view.resource_names):
        if not project.renewable[resource]:
            spending = total_if_chosen[:, resource]
            over_budget = np.flatnonzero(is_faster & (spending > project.capacity[resource]))
            if len(over_budget):
                cheapest = int(over_budget[np.argmin(spending[over_budget])])
                yield _budget_reason(
                    project, resource, faster_mode=cheapest, spending=spending[cheapest]
                )

        # A resource with breaks has a shift, whose `worked(t)` counts the working periods before t.
        shift = project.resource_shifts[resource]
        if shift is not None:
            periods_off = (end - ready) - (shift.worked(end) - shift.worked(ready))
            demand = project.units_in_use[chosen, resource]
            delayed = [activity for activity in chain if periods_off[activity] and demand[activity]]
            if delayed:
                yield Reason(
                    code="binding-break",
                    constraint=f"resources[{resource}]",
                    where=name,
                    message=f"Its breaks delay {listed(view, delayed)}.",
                )


def _budget_reason(project: Project, budget: int, faster_mode: int, spending: int) -> Reason:
    view = project.relaxed
    return Reason(
        code="binding-budget",
        constraint=f"resources[{budget}].capacity",
        where=view.resource_names[budget],
        message=(
            f"The faster mode `{project.mode_names[faster_mode]}` of "
            f"`{view.names[project.activity_of[faster_mode]]}` would raise the usage to "
            f"{spending} of {project.capacity[budget]}."
        ),
    )


def _release_reasons(instance: Rcpsp, plan: RcpspPlan, first: int) -> Iterator[Reason]:
    """Yield the release time of the chain's `first` activity, if only breaks delay it further."""
    project = instance.project
    release = project.dates.earliest_start[first]
    if release > 0 and project.ready(plan)[first] <= release:
        start = dated(instance.calendar, int(release), is_end=False)
        yield Reason(
            code="binding-release",
            constraint=f"activities[{first}].earliest_start",
            where=project.relaxed.names[first],
            message=f"The critical chain cannot start before period {start}.",
        )


def _due_reasons(instance: Rcpsp, plan: RcpspPlan) -> Iterator[Reason]:
    """Yield the costliest activities that end after their due dates."""
    project = instance.project
    dates = project.dates
    end = project.ends(plan)
    for activity in late_activities(project, end)[:SHOWN]:
        cost = int(end[activity] - dates.due[activity]) * int(dates.weight[activity])
        due_text = dated(instance.calendar, int(dates.due[activity]), is_end=True)
        end_text = dated(instance.calendar, int(end[activity]), is_end=True)
        yield Reason(
            code="binding-due",
            constraint=f"activities[{activity}].due",
            where=project.relaxed.names[activity],
            message=f"It is due at {due_text} and ends at {end_text}, which costs {cost}.",
        )
