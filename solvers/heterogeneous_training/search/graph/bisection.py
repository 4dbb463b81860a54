"""Min-max pipeline partitioning of a layer graph, by bisection over a dynamic program.

The model is Piper's (Tarnawski et al. 2021). The objective is the time per micro-batch of the
slowest stage. Bisection varies a cutoff on that time, and `CutProgram.plan_below` looks for a plan
below it. A stage holds the layers between two *cuts*, which are sets of layers that contain all
their own inputs. A *label* is a partial or complete plan of the dynamic program.

Several *quick* searches, which may miss plans, come before one *exact* search. A failed search
proves a bound only if it used all cuts, kept all labels, and never had to *thin* (drop some of) the
choices within a stage.
"""

import math
from dataclasses import replace

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.graph import graph_bound
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.common.proof import (
    TIE,
    WorkBoundIncumbent,
    certify_bound,
)
from planner.solvers.heterogeneous_training.search.graph.cut_program import (
    CutProgram,
    Cuts,
    plan_of,
)

_MAX_CUTOFF_RATIO = 1_000
"""If no plan is found up to this multiple of the work bound, the cutoff becomes infinite."""
_CUTOFF_GROWTH = 1.5
"""Factor by which the cutoff rises until there is a plan."""
_BISECTION_RATIO = 1.01
"""Ratio of the ends of the interval at which halving stops."""
_STEP_GROWTH = 1.02
"""After each better plan, the exact search aims lower by this further factor."""


def _bisect(best: WorkBoundIncumbent, program: CutProgram, cuts: Cuts, *, is_quick: bool) -> None:
    """Bisect on the time of the slowest stage, and store better plans and bounds in `best`.

    The interval runs from `low` to `best.target`, and each `cutoff` is a point in it to test.

    - `best.target` is the time to beat: that of the best plan, less the accepted gap.
    - `low` is the last cutoff that gave no plan, which may be because the search missed one.
    - `best.bound` is the proved lower bound. It starts at `best.work_bound`, the total
      work divided by all devices.
    """
    low = best.bound
    max_speedup = 1.0  # The exact search aims at most this factor below the target.
    final_ratio = _BISECTION_RATIO if is_quick else 1  # Only the exact search closes the interval.
    while best.target > final_ratio * low:
        if best.solution is None:
            cutoff = _cutoff_without_plan(low, best.work_bound)
        elif is_quick:
            cutoff = _bisection_point(low, best.target)
        else:
            # The quick searches leave little to gain, so the exact one stays near their plan.
            cutoff = max(_bisection_point(low, best.target), best.target / max_speedup)

        is_exhaustive = cuts is program.all_cuts and (not is_quick or _seeks_bound(best, program))
        label = program.plan_below(cutoff, cuts, keeps_all_labels=is_exhaustive)
        if label is not None:
            best.submit(plan_of(label), label.time)
            max_speedup *= _STEP_GROWTH
            continue

        # The failure proves a bound only if the search cannot have missed a plan.
        low = cutoff
        if is_exhaustive and not program.stages.has_thinned:
            best.bound = cutoff


def _cutoff_without_plan(low: float, work_bound: float) -> float:
    """Return the next cutoff while there is no plan, so that the interval has no upper end.

    It grows from below, since a low cutoff is quick to refute, whereas a high one takes long and
    gives a poor plan.
    """
    if 0 < low < _MAX_CUTOFF_RATIO * work_bound:
        return _CUTOFF_GROWTH * low
    return math.inf


def _bisection_point(low: float, high: float) -> float:
    """Return the midpoint of an interval, or its upper end once it is narrow."""
    return (low + high) / 2 if high > _BISECTION_RATIO * low else high


def _seeks_bound(best: WorkBoundIncumbent, program: CutProgram) -> bool:
    """Return whether a quick search should keep all labels, so that its failure proves a bound.

    It should while only the work bound is known, unless thinning has already ruled out a proof.
    """
    return best.bound == best.work_bound and not program.stages.has_thinned


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan whose slowest stage is fastest, with a certified lower bound."""
    assert instance.graph is not None
    program = CutProgram(instance.graph, run)
    # Aim just inside the requested gap, so that rounding cannot exceed it.
    gap = run.budget.gap - 1e-6
    best = WorkBoundIncumbent(graph_bound(instance.graph), run, gap, tolerance=TIE)

    stopped_by = None
    try:
        # The first searches use only a few of the cuts, and the last one is exact.
        for cuts, is_quick in program.searches():
            _bisect(best, program, cuts, is_quick=is_quick)
    except StoppedError:
        stopped_by = run.stopping()

    answer = replace(best.answer(), stopped_by=stopped_by)
    return certify_bound(instance, answer, best.work_bound, min(best.bound, best.target), run)
