"""The headline: the order, against the usual ones, and what adaptive routing changes."""

import math

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.rank_placement.certificate import counting_bound
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.headline import LESS, Baseline, Headline, Outcome

_LITTLE = 0.05
"""Share of the time of the order by leaf below which a possible gain is called little."""


def headline(instance: RankPlacement, plan: OrderPlan, outcome: Outcome) -> Headline:
    """Return what to do with the nodes, and the communication time or the traffic."""
    job = instance.allocation
    groups = instance.grouping
    by_leaf = (
        {"sorted by group": groups.best_fit()} if groups else {"sorted by leaf": job.by_leaf()}
    )
    usual = {
        "in the given order": job.as_given(),
        "sorted by name": job.by_name(),
        **by_leaf,
    }
    how = next((how for how, order in usual.items() if OrderPlan.of(job, order) == plan), None)
    nodes = counted(len(job.names), "node")
    nodes = f"{job.nodes:,} of {nodes}" if job.nodes < len(job.names) else f"the {nodes}"
    decision = f"Use {nodes} {how or 'in the planned order'}"
    by_name = Baseline(name="the order by name", method="by_name")
    if groups:
        return Headline(
            decision=decision,
            outcome="{} of traffic between groups per port and step",
            baselines=[Baseline(name="the order by group", method="by_leaf"), by_name],
            comparative=LESS,
            remark="This is traffic, not time; a time needs the fabric's cables and rates.",
        )
    return Headline(
        decision=decision,
        outcome="{} of modelled communication per step",
        baselines=[
            Baseline(name="the order by leaf", method="by_leaf"),
            by_name,
        ],
        remark=_adaptive_remark(instance, outcome),
    )


def _adaptive_remark(instance: RankPlacement, outcome: Outcome) -> str:
    cables = instance.cables
    by_leaf = float(cables.adaptive_times(cables.allocation.by_leaf()).sum())
    if cables.forwarding is not None:
        own = readable(outcome.metrics["adaptive_time"], DURATION)
        other = readable(by_leaf, DURATION)
        alike = "as would the order by leaf" if own == other else f"and the order by leaf {other}"
        return f"With adaptive routing it would take {own}, {alike}."
    gain = 1 - counting_bound(instance)[1] / by_leaf if by_leaf else 0
    if gain < 1e-6:
        return "With adaptive routing no order is faster than sorting by leaf."
    if gain < _LITTLE:
        return (
            "With adaptive routing there is little to gain: no order saves more than "
            f"{math.ceil(1000 * gain) / 10:g} % over sorting by leaf."
        )
    return ""
