"""What binds the plan of a project, in the fields of its instance."""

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
    RcpspCertificate,
    RefutationProof,
    TreeProof,
    WindowProof,
)
from planner.models.rcpsp.evaluate import critical, late_activities
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.models.rcpsp.view import View
from planner.models.rcpsp.wording import SHOWN, dated, listed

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
    """Return the binding chain of the plan and what the certificate says no plan can avoid."""
    project, view = instance.project, instance.view
    path = critical(project, plan)
    chain = Reason(
        code="binding-chain",
        constraint="activities",
        where=listed(view, path),
        message=(
            "Each keeps the next from starting earlier, through a precedence or a shared resource."
        ),
    )
    bound = certificate.proof if isinstance(certificate, BoundsCertificate) else None
    binding = None
    if isinstance(bound, EnergyProof | WindowProof):
        binding = _resource(view, bound)
    elif isinstance(bound, CliqueProof):
        binding = Reason(
            code="binding-clique",
            constraint="activities",
            where=listed(view, bound.members.tolist()),
            message="No two of these can run at once in any schedule.",
        )
    elif isinstance(bound, RefutationProof):
        binding = _refutation(view, bound)
    elif isinstance(bound, PricesProof | TreeProof):
        binding = _modes(view, bound)
    elif isinstance(bound, OverrunProof):
        binding = _overrun(project, bound)
    hindrances = [*_hindrances(project, plan, path), *_dates(instance, plan, path[0])]
    return [chain, *([binding] if binding else []), *hindrances]


def _dates(instance: Rcpsp, plan: RcpspPlan, first: int) -> Iterator[Reason]:
    """Yield the release that the `first` activity of the chain waits for, and the late ones."""
    project = instance.project
    names, dates = project.relaxed.names, project.dates
    release = dates.earliest_start[first]
    if release and project.ready(plan)[first] <= release:
        start = dated(instance.calendar, int(release), is_end=False)
        yield Reason(
            code="binding-release",
            constraint=f"activities[{first}].earliest_start",
            where=names[first],
            message=f"The critical chain cannot start before period {start}.",
        )
    end = project.ends(plan)
    for each in late_activities(project, end)[:SHOWN] if project.minimises_tardiness else ():
        cost = int(end[each] - dates.due[each]) * int(dates.weight[each])
        due = dated(instance.calendar, int(dates.due[each]), is_end=True)
        ends = dated(instance.calendar, int(end[each]), is_end=True)
        yield Reason(
            code="binding-due",
            constraint=f"activities[{each}].due",
            where=names[each],
            message=f"It is due at {due} and ends at {ends}, which costs {cost}.",
        )


def _overrun(project: Project, proof: OverrunProof) -> Reason | None:
    is_priced = np.zeros(len(project.capacity), bool)
    by_period = proof.periods.reshape(proof.horizon, int(project.renewable.sum()))
    is_priced[project.renewable] = by_period.any(axis=0)
    is_priced[~project.renewable] = proof.budgets > 0
    if not is_priced.any():
        return None
    return Reason(
        code="binding-resource",
        constraint="resources",
        where=", ".join(project.relaxed.resource_names[k] for k in np.flatnonzero(is_priced)),
        message=f"With any modes, ending by {proof.horizon} would exceed these capacities.",
    )


def _modes(view: View, proof: PricesProof | TreeProof) -> Reason | None:
    if isinstance(proof, TreeProof):
        return Reason(
            code="binding-refutation",
            constraint="activities",
            where=listed(view, _most_named(proof.branches)) or "all",
            message=f"No choice of modes and starts ends by {proof.horizon}.",
        )
    if not proof.resources.any():
        return None
    return Reason(
        code="binding-resource",
        constraint="resources",
        where=", ".join(view.resource_names[each] for each in np.flatnonzero(proof.resources)),
        message="With any modes, an earlier end would exceed the capacity of these resources.",
    )


def _hindrances(project: Project, plan: RcpspPlan, path: list[int]) -> Iterator[Reason]:
    """Yield the budgets and the breaks that make activities of the binding chain end later."""
    view, modes, ready = project.realised(plan), project.chosen(plan), project.ready(plan)
    now = modes[project.owner]
    is_quicker = project.usable & (project.duration < project.duration[now])
    is_quicker &= np.isin(project.owner, path)
    needed = project.demand[modes].sum(axis=0) + project.demand - project.demand[now]
    for k, name in enumerate(view.resource_names):
        dear = np.flatnonzero(is_quicker & (needed[:, k] > project.capacity[k]))
        if len(dear) and not project.renewable[k]:
            mode = dear[np.argmin(needed[dear, k])]
            message = (
                f"The faster mode `{project.mode_names[mode]}` of "
                f"`{view.names[project.owner[mode]]}` would raise the usage to "
                f"{needed[mode, k]} of {project.capacity[k]}."
            )
            field = f"resources[{k}].capacity"
            yield Reason(code="binding-budget", constraint=field, where=name, message=message)
        if (shift := project.resource_shifts[k]) is not None:
            end = plan.start + view.duration
            off = end - ready - shift.worked(end) + shift.worked(ready)
            if late := [each for each in path if off[each] and project.held[modes[each], k]]:
                message, field = f"Its breaks delay {listed(view, late)}.", f"resources[{k}]"
                yield Reason(code="binding-break", constraint=field, where=name, message=message)


def _resource(view: View, proof: EnergyProof | WindowProof) -> Reason:
    message = "The total work on this resource takes that long."
    if isinstance(proof, WindowProof):
        message = (
            f"Periods {proof.begin} to {proof.end} would be overloaded if the project ended "
            f"by {proof.horizon}."
        )
    return Reason(
        code="binding-resource",
        constraint=f"resources[{proof.resource}].capacity",
        where=view.resource_names[proof.resource],
        message=message,
    )


def _refutation(view: View, proof: RefutationProof) -> Reason:
    said = "some interval would be overloaded"
    if len(proof.steps):
        said = f"{len(proof.steps)} deductions about starts and orders lead to a contradiction"
    return Reason(
        code="binding-refutation",
        constraint="activities",
        where=listed(view, _most_named(proof.steps)) or "all",
        message=f"If the project ended by {proof.horizon * view.period}, {said}.",
    )


def _most_named(steps: IntArray) -> list[int]:
    """Return the activities that facts are about, those of most facts first."""
    named, counts = np.unique(steps[:, 1:2], return_counts=True)
    found: list[int] = named[np.argsort(-counts, kind="stable")].tolist()
    return found
