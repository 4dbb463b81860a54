"""The search for an order on a fabric with cables."""

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.certificate import (
    EnumerationCertificate,
    PodCountingCertificate,
    Proof,
    counting_bound,
)
from planner.models.rank_placement.enumeration import best_order
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Answer, Run
from planner.solvers.rank_placement.descent import Descent
from planner.solvers.rank_placement.starts import best_start

_EFFORT_PER_NODE = 500_000
"""About 30 ms of search."""
_MOST_EFFORT = 400_000_000
_MOST_ROUTES = 1024
_TRADE_EFFORT = 90_000
"""Per squared node count, up to about 5 s; only for tables with at most `_MOST_ROUTES` routes."""
_WITH_TIME_LIMIT = 10
"""The effort is multiplied by this if the user has set a time limit."""


def solve_on_cables(instance: RankPlacement, run: Run) -> Answer:
    """Return the best order found. A usual order is kept unless another is strictly better."""
    cables, job = instance.cables, instance.allocation
    bound = counting_bound(instance)[1]
    enough = bound * (1 + max(run.budget.gap, 1e-9))
    proof: Proof = PodCountingCertificate(value=bound)

    def report(phase: str, order: IntArray) -> float:
        time = float(cables.times(order).sum())
        answer = Answer(plan=OrderPlan.of(job, order), objective=time, certificate=proof)
        run.report(phase, answer=answer, bound=bound)
        return time

    begun = run.elapsed()
    order = cables.best_of([job.as_given(), job.by_name(), job.by_leaf()])
    time, stopped = report("usual orders", order), None
    # The final order is closer to its limits than the usual ones, and takes longer to balance.
    reserve = 4 * (run.elapsed() - begun) if cables.forwarding is None else 0.0
    if time > enough and (stopped := run.stopping()) is None:
        block = instance.workload.training.expert_group
        descent = Descent(cables, best_start(cables, order, block), block, run.rng("descent"))
        effort = min(_EFFORT_PER_NODE * job.nodes, _MOST_EFFORT)
        is_small = cables.forwarding and len(cables.sites[0]) * len(job.names) <= _MOST_ROUTES
        period = effort + (_TRADE_EFFORT * min(job.nodes, 32) ** 2 if is_small else 0)
        limit = period * (1 if run.budget.time_limit is None else _WITH_TIME_LIMIT)
        exact = best_order(instance)
        for is_better in descent.steps(effort, period) if exact is None else ():
            # Under adaptive routing the search sees only cuts, and a true time is costly.
            if is_better and cables.forwarding is not None:
                report("search", descent.order)
            if descent.best.sum() <= enough or descent.loads.effort > limit:
                break
            is_late = (left := run.remaining()) is not None and left < reserve
            if stopped := run.stopping() or ("time" if is_late else None):
                break
        order = cables.best_of([order, descent.order if exact is None else exact])
        if exact is not None and (least := float(cables.times(exact).sum())) > enough:
            proof = EnumerationCertificate(value=least)
        time = report("search", order)
    has_gap = time > max(enough, proof.value * (1 + 1e-4))
    return Answer(
        plan=OrderPlan.of(job, order),
        objective=time,
        certificate=proof,
        stopped_by=stopped,
        notes=(_why_gap(instance, run),) if has_gap else (),
    )


def _why_gap(instance: RankPlacement, run: Run) -> str:
    ignored = "the forwarding tables" if instance.cables.forwarding else "single links"
    longer = " `--time-limit` searches longer." if run.budget.time_limit is None else ""
    return (
        f"The bound counts NICs and the total uplink rate of leaves and pods, but not {ignored}, "
        f"so it may be out of reach. The report names the bottlenecks.{longer}"
    )
