"""Which link or NIC sets the time of each phase, or which traffic leaves the groups."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION, LINK_RATE, SIZE
from planner.models.base.readable import counted, readable
from planner.models.rank_placement.cables import Cables
from planner.models.rank_placement.groups import Grouping
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan, violations

REASONS = {
    "phase-nic": ("A NIC sets the time of a phase.", "`data` takes 160 ms at 400 Gbit/s"),
    "phase-link": ("A link between switches sets the time of a phase.", "two flows on one uplink"),
    "phase-groups": ("Traffic of a phase leaves the groups.", "a stage that spans two racks"),
}


def explain(
    instance: RankPlacement, plan: OrderPlan, certificate: Certificate | None
) -> list[Reason]:
    """Return the bottleneck of each phase, the one with the most time to gain first."""
    if violations(instance.allocation, plan):
        return []
    if instance.grouping:
        order = plan.order(instance.allocation)
        return [why for level in instance.grouping.levels for why in _between_groups(level, order)]
    cables, order = instance.cables, plan.order(instance.allocation)
    times, nic_times = cables.times(order), cables.nic_times(order)
    reasons = []
    for at in np.argsort(nic_times - times, kind="stable").tolist():
        name = cables.allocation.phases[at].name
        takes = f"`{name}` takes {readable(times[at], DURATION)}"
        if times[at] <= nic_times[at] * (1 + 1e-9):
            node = order[(cables.port_bytes[at] / cables.node_rate[order]).argmax()]
            rate = readable(cables.node_rate[node], LINK_RATE)
            message = f"{takes}, at the full rate of the NICs ({rate})."
            if cables.node_rate[node] < cables.node_rate[order].max():
                slow = cables.allocation.names[node]
                message = f"{takes}, limited by a slower NIC of `{slow}` ({rate})."
            code, field = "phase-nic", "workload.training"
        else:
            nic = f"; its NICs need {readable(nic_times[at], DURATION)}" if nic_times[at] else ""
            message = f"{takes}{nic}. {_busiest(cables, order, at, times[at])}"
            code, field = "phase-link", "topology"
        reasons.append(Reason(code=code, constraint=field, where=name, message=message))
    return reasons


def _between_groups(grouping: Grouping, order: IntArray) -> list[Reason]:
    """Return the traffic of each phase that leaves the groups, the largest first."""
    job = grouping.allocation
    group = grouping.group[order]
    leaving = grouping.leaving(order)
    groups = counted(len(grouping.members), "group")
    reasons = []
    for at in np.argsort(-leaving, kind="stable").tolist():
        phase = job.phases[at]
        is_cut = group[phase.source] != group[phase.target]
        message = f"All traffic of `{phase.name}` stays within the {groups}."
        if is_cut.any():
            by_group = np.bincount(group[phase.source], phase.size * is_cut)
            name = job.leaves[grouping.members[by_group.argmax()][0]]
            message = (
                f"In `{phase.name}`, {is_cut.sum():,} of {counted(len(is_cut), 'flow')} per port "
                f"cross between groups, with {readable(leaving[at], SIZE)}. The group that sends "
                f"most is `{name}`, with {readable(by_group.max(), SIZE)}."
            )
        reasons.append(
            Reason(code="phase-groups", constraint="topology", where=phase.name, message=message)
        )
    return reasons


def _busiest(cables: Cables, order: IntArray, at: int, time: float) -> str:
    """Return a sentence on the links that take `time` in the phase `at`."""
    job, cabling, routes = cables.allocation, cables.cabling, cables.routes
    phase = job.phases[at]
    times = routes.times(phase, order)
    link = int(times.argmax())
    if cables.forwarding is None:
        if times[link] < time * (1 - 1e-3):
            return "Links above the leaves are the bottleneck."
        # Cut routes have a link per cut, direction and part, in this order.
        level, is_inward, part = np.unravel_index(
            link, (len(cables.cuts), 2, len(cabling.switches))
        )
        place = f"{'the pod of ' * bool(level)}`{cabling.switches[int(part)]}`"
        return f"The links {'into' if is_inward else 'out of'} {place} are full."
    sources, targets = order[phase.source], order[phase.target]
    links = routes.links(routes.site[sources], targets)[:, routes.weights(phase) > 0]
    flows = np.flatnonzero((links == link).any(axis=1))
    pairs = [f"`{job.names[sources[flow]]}` to `{job.names[targets[flow]]}`" for flow in flows[:3]]
    more = f" and {len(flows) - 3:,} more" if len(flows) > 3 else ""
    tail, head = (cabling.switches[int(end[link])] for end in (cabling.tail, cabling.head))
    return f"The link from `{tail}` to `{head}` carries {', '.join(pairs)}{more}."
