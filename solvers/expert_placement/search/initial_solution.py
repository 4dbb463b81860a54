"""A fast heuristic placement, which every search reports before it starts."""

from dataclasses import replace

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.evaluation.violations import constraint_violations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import contiguous
from planner.models.expert_placement.proofs.certificate import WindowCertificate
from planner.models.expert_placement.proofs.infeasibility import shortage
from planner.models.expert_placement.proofs.locality import chain_bound
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.expert_placement.common.answers import answer_of, infeasible_answer
from planner.solvers.expert_placement.common.pins import GroupAssignmentError, repair_pins
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.search.load.balance import (
    counting_certificate,
    quick_placement,
)
from planner.solvers.expert_placement.search.load.migration import plan_migration, repair_current
from planner.solvers.expert_placement.search.traffic.search import initial_affinity_placement
from planner.solvers.rebalancing.search import QUICK

INITIAL_MIGRATION_SECONDS = 3.0
"""Time that the initial solution may spend on moves from the current placement."""


def report_initial_solution(instance: ExpertPlacement, run: Run) -> Answer | None:
    """Report a fast heuristic placement, if feasible, as the fallback under a short time limit.

    An answer is returned only if counting proves the instance infeasible.
    """
    view = instance.view
    if shortage(view) is not None:
        return infeasible_answer()
    # Index order seldom keeps a load cap. A balanced placement does, but it fills every slot.
    is_capped = instance.limits.peak_to_average is not None and view.width == view.experts
    try:
        placed = quick_placement(view, run) if instance.balances or is_capped else contiguous(view)
    except GroupAssignmentError:
        return None
    if (
        instance.objective == "affinity"
        and instance.limits.peak_to_average is None
        and min(view.layers, view.gpus) > 1
    ):
        with blas_threads(1):
            placed = min(
                placed,
                relabelled(view, initial_affinity_placement(view, run)),
                key=lambda candidate: total_cost(view, candidate),
            )
    placed = repair_pins(view, placed)
    start = repair_current(view, placed) if view.counts_moves else placed
    _report_if_feasible(instance, start, run)
    if view.counts_moves and not run.stopping():
        # The first moves gain the most, and a short time limit ends before the worker makes any.
        part = run.part(0.8, seconds=INITIAL_MIGRATION_SECONDS)
        moved = plan_migration(view, placed, part, start, QUICK)
        if moved is not None:
            _report_if_feasible(instance, moved, run)
    return None


def _report_if_feasible(instance: ExpertPlacement, placed: IntArray, run: Run) -> None:
    view = instance.view
    if not any(constraint_violations(view, placed)):
        answer = answer_of(view, placed, counting_certificate(view) if instance.balances else None)
        if instance.objective in ("affinity", "max_link"):
            answer = replace(answer, certificate=WindowCertificate(bound=chain_bound(view, (), ())))
        run.report("opening", answer=answer, bound=getattr(answer.certificate, "bound", None))
