"""The first sentences of an answer: the planned order of a job's nodes against the usual orders.

If `instance.grouping` is `None`, the objective is the communication time of a training step on the
fabric's cables. Otherwise it is the traffic between groups of nodes. A *level* is one partition
into groups, and `grouping.further` holds the levels after the first, which break ties.

A node's *path* lists its switches or groups from the top level down. `by_leaf` sorts the nodes by
path; the user reads this as "by leaf", "by group" or "by path", depending on the topology.
"""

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
    grouping = instance.grouping
    if not grouping:
        sort_key = "leaf"
    elif grouping.further:
        sort_key = "path"
    else:
        sort_key = "group"

    # The job needs `job.nodes` of the candidate nodes `job.names`.
    candidates = counted(len(job.names), "node")
    nodes = f"{job.nodes:,} of {candidates}" if job.nodes < len(job.names) else f"the {candidates}"
    description = _describe_order(instance, plan, sort_key)
    decision = f"Use {nodes} {description}"

    # A plan is not compared with the baseline that it equals.
    baselines = [
        Baseline(name=f"the order by {key}", method=method)
        for key, method in {sort_key: "by_leaf", "name": "by_name"}.items()
        if description != f"sorted by {key}"
    ]

    # In the template `outcome`, `{}` stands for the value of the objective.
    if not grouping:
        remarks = [_step_remark(instance, outcome), _adaptive_remark(instance, outcome)]
        return Headline(
            decision=decision,
            outcome="{} of modelled communication per step",
            baselines=baselines,
            remark=" ".join(remarks).strip(),
        )

    if instance.topology.domains:
        between = "NVLink domains"
        caveat = "This is traffic, not time."
    else:
        between = "groups"
        caveat = "This is traffic, not time; a time needs the fabric's cables and rates."
    return Headline(
        decision=decision,
        outcome=f"{{}} of traffic between {between} per port and step",
        baselines=baselines,
        comparative=LESS,
        remark=" ".join([*_level_remarks(grouping, plan.order(job)), caveat]),
    )


def _describe_order(instance: RankPlacement, plan: OrderPlan, sort_key: str) -> str:
    """Return the words for the first usual order that equals the plan, if there is one."""
    job = instance.allocation
    usual = [("sorted by name", job.by_name()), (f"sorted by {sort_key}", job.by_leaf())]
    if instance.grouping:
        # `best_fit` also sorts by path, but first chooses the candidates from few groups.
        usual.append((f"sorted by {sort_key}", instance.grouping.best_fit()))
    # The given order comes last, since an import may have sorted the hosts.
    usual.append(("in the given order", job.as_given()))

    for description, order in usual:
        if OrderPlan.of(job, order) == plan:
            return description
    return "in this order"


def _level_remarks(grouping: Grouping, order: IntArray) -> Iterator[str]:
    """Yield the traffic of each further level; the status of a result covers only the first."""
    by_path = grouping.best_fit()
    for number, level in enumerate(grouping.further, start=2):
        traffic = float(level.leaving(order).sum())  # The bytes that leave this level's groups.
        status = "optimal" if traffic <= level.bound.value * (1 + 1e-9) else "not proved optimal"
        groups = counted(len(level.members), "group")
        text = f"Level {number} ({groups}): {readable(traffic, SIZE)}, {status}"
        if (order != by_path).any():
            text += f"; by path {readable(float(level.leaving(by_path).sum()), SIZE)}"
        yield f"{text}."


def _step_remark(instance: RankPlacement, outcome: Outcome) -> str:
    """Return the saving as a share of the step; overlap with computation can only reduce it."""
    step_time = instance.workload.training.step_time
    if not step_time:
        return ""

    job = instance.allocation
    usual = min(instance.cables.times(order).sum() for order in (job.by_leaf(), job.by_name()))
    share = (usual - outcome.value) / step_time
    step = readable(step_time, DURATION)
    if not 1e-9 < share < 1:  # There is no saving, or the step time is too short to contain it.
        return f"The whole step is predicted to take {step}."
    return f"That saves at most {_percent_rounded_up(share):g} % of the predicted {step} step."


def _adaptive_remark(instance: RankPlacement, outcome: Outcome) -> str:
    """Return how the order by leaf does under adaptive routing, where that is worth saying."""
    cables = instance.cables
    by_leaf = float(cables.adaptive_times(cables.allocation.by_leaf()).sum())

    # If the plan was made for static forwarding tables, say whether it would pay without them.
    if cables.forwarding is not None:
        planned = outcome.metrics["adaptive_time"]
        if math.isclose(planned, by_leaf, rel_tol=0.005):
            comparison = "about the same as the order by leaf"
        else:
            comparison = f"and the order by leaf {readable(by_leaf, DURATION)}"
        return f"With adaptive routing it would take {readable(planned, DURATION)}, {comparison}."

    # Routing is adaptive already. Compare with a lower bound on the time of any order.
    bound = counting_bound(instance).value
    if by_leaf <= bound * (1 + 1e-6):
        return "With adaptive routing no order is faster than sorting by leaf."
    if by_leaf < bound * (1 + _LITTLE):
        return (
            "With adaptive routing there is little to gain: no order is more than "
            f"{_percent_rounded_up(by_leaf / bound - 1):g} % faster than sorting by leaf."
        )
    return ""


def _percent_rounded_up(share: float) -> float:
    """Return a share in per cent with one decimal, so that "at most" remains true."""
    return math.ceil(1000 * share) / 10
