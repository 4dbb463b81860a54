"""The headline: the order, against the usual ones, and what adaptive routing changes."""

import math
from collections.abc import Iterator

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.rank_placement.certificate import counting_bound
from planner.models.rank_placement.groups import Grouping
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.headline import LESS, Baseline, Headline, Outcome

_LITTLE = 0.05
"""A possible speed-up over the order by leaf is called little below this."""


def headline(instance: RankPlacement, plan: OrderPlan, outcome: Outcome) -> Headline:
    """Return what to do with the nodes, and the communication time or the traffic."""
    job = instance.allocation
    groups = instance.grouping
    key = "leaf" if not groups else "path" if groups.further else "group"
    usual = [
        ("sorted by name", job.by_name()),
        (f"sorted by {key}", job.by_leaf()),
        *([(f"sorted by {key}", groups.best_fit())] if groups else []),
        ("in the given order", job.as_given()),  # Last, since an import may have sorted the hosts.
    ]
    how = next((how for how, order in usual if OrderPlan.of(job, order) == plan), None)
    nodes = counted(len(job.names), "node")
    nodes = f"{job.nodes:,} of {nodes}" if job.nodes < len(job.names) else f"the {nodes}"
    decision = f"Use {nodes} {how or 'in this order'}"
    baselines = [
        Baseline(name=f"the order by {name}", method=method)
        for name, method in {key: "by_leaf", "name": "by_name"}.items()
        if how != f"sorted by {name}"
    ]
    if groups:
        between = "NVLink domains" if instance.topology.domains else "groups"
        needs = "" if instance.topology.domains else "; a time needs the fabric's cables and rates"
        remarks = [*_level_remarks(groups, plan.order(job)), f"This is traffic, not time{needs}."]
        return Headline(
            decision=decision,
            outcome=f"{{}} of traffic between {between} per port and step",
            baselines=baselines,
            comparative=LESS,
            remark=" ".join(remarks),
        )
    return Headline(
        decision=decision,
        outcome="{} of modelled communication per step",
        baselines=baselines,
        remark=f"{_step_remark(instance, outcome)} {_adaptive_remark(instance, outcome)}".strip(),
    )


def _level_remarks(grouping: Grouping, order: IntArray) -> Iterator[str]:
    """Yield the traffic of each further level; the status of a result covers only the first."""
    by_path = grouping.best_fit()
    for number, level in enumerate(grouping.further, start=2):
        own, usual = (float(level.leaving(each).sum()) for each in (order, by_path))
        proof = "optimal" if own <= level.bound[0] * (1 + 1e-9) else "not proved optimal"
        other = "" if (order == by_path).all() else f"; by path {readable(usual, SIZE)}"
        groups = counted(len(level.members), "group")
        yield f"Level {number} ({groups}): {readable(own, SIZE)}, {proof}{other}."


def _step_remark(instance: RankPlacement, outcome: Outcome) -> str:
    """Return the saving as a share of the step; overlap with computation can only reduce it."""
    step_time = instance.workload.training.step_time
    if not step_time:
        return ""
    job = instance.allocation
    usual = min(instance.cables.times(order).sum() for order in (job.by_leaf(), job.by_name()))
    share = (usual - outcome.value) / step_time
    step = readable(step_time, DURATION)
    if not 1e-9 < share < 1:
        return f"The whole step is predicted to take {step}."
    return f"That saves at most {math.ceil(1000 * share) / 10:g} % of the predicted {step} step."


def _adaptive_remark(instance: RankPlacement, outcome: Outcome) -> str:
    cables = instance.cables
    by_leaf = float(cables.adaptive_times(cables.allocation.by_leaf()).sum())
    if cables.forwarding is not None:
        own = outcome.metrics["adaptive_time"]
        other = f"and the order by leaf {readable(by_leaf, DURATION)}"
        if math.isclose(own, by_leaf, rel_tol=0.005):
            other = "about the same as the order by leaf"
        return f"With adaptive routing it would take {readable(own, DURATION)}, {other}."
    bound = counting_bound(instance)[1]
    if by_leaf <= bound * (1 + 1e-6):
        return "With adaptive routing no order is faster than sorting by leaf."
    if by_leaf < bound * (1 + _LITTLE):
        percent = math.ceil(1000 * (by_leaf / bound - 1)) / 10
        return (
            "With adaptive routing there is little to gain: no order is more than "
            f"{percent:g} % faster than sorting by leaf."
        )
    return ""
