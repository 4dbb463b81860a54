"""Best-first branch and bound over admissions, with Lagrangian bounds and a beam search.

The leaf with the weakest bound is either searched for a better schedule or split on one demand, so
that the beam search gets a fixed share of the time.
"""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.rounding import TINY
from planner.models.entanglement_scheduling.proofs.automaton import Automaton
from planner.models.entanglement_scheduling.proofs.certificate import SequencesCertificate
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel
from planner.models.entanglement_scheduling.proofs.utilisation import round_down, value_grid
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.entanglement_scheduling.common.answers import schedule_value
from planner.solvers.entanglement_scheduling.common.jobs import Starts
from planner.solvers.entanglement_scheduling.search.bounds.sequences.beam import (
    BeamSearch,
    UsageStates,
)
from planner.solvers.entanglement_scheduling.search.bounds.sequences.relaxation import (
    DualNode,
    LagrangianRelaxation,
    pool_groups,
)

MAX_LEAVES = 100
"""Most leaves of a certificate."""
MAX_STALLED_BRANCHINGS = 6
"""Branchings without a better bound or schedule after which the search ends."""
TRIAL_SHARE = 0.3
"""Share of the time after which the search ends unless it has improved something."""
SUBGRADIENT_STEPS = 60
"""Steps per node."""
ROOT_STEP_SIZE, CHILD_STEP_SIZES = 0.15, (0.02, 0.07)
"""Initial step sizes. They alternate with depth, as a child's optimum may be near or far."""
MIN_BEAM_WIDTH, MAX_BEAM_WIDTH = 100, 3000
"""The beam widens within this range while it finds no better schedule."""
BEAM_SHARE = 0.45
"""Share of the time for the beam search."""
BRANCHING_BIAS = 1.3
"""A demand with the admitted fraction x scores x (bias - x), which stays positive at x = 1."""


def lagrangian_search(
    view: View,
    best_value: float,
    bound: float,
    run: Run,
    on_schedule: Callable[[Starts], None] | None = None,
) -> SequencesCertificate | None:
    """Return a certificate that improves on `bound`, if one is found.

    The view must satisfy `supports_sequence_bound`.

    Parameters
    ----------
    best_value
        The objective of the best schedule known.
    on_schedule
        Called with each better schedule. Without it, or under a jitter limit, none is sought.
    """
    full_run, run = run, run.part(TRIAL_SHARE)
    begun, windows = run.elapsed(), WindowModel(view)
    groups, grid = pool_groups(windows, run), value_grid(windows.table.value)
    if not groups or grid is None:
        return None
    relaxation = LagrangianRelaxation(windows, list(groups.values()))
    states, rng = UsageStates(relaxation), run.rng("beam")
    if any(
        demand.jitter is not None and demand.period < view.hyperperiod for demand in view.demands
    ):
        on_schedule = None
    # Any improvement is at least the gcd of the values; slightly less allows for rounding.
    gain = max(0.999 * float(grid), 1e-9 * bound)
    leaves = [
        relaxation.descend(
            relaxation.root(run), SUBGRADIENT_STEPS, ROOT_STEP_SIZE, best_value + gain, run
        )
    ]
    proved: list[DualNode] = []
    width, beam_seconds, stalled = MIN_BEAM_WIDTH, 0.0, 0
    while True:
        leaves.sort(key=lambda leaf: leaf.bound)
        worst, now, goal = leaves[-1], run.elapsed(), best_value + gain
        reached = round_down(worst.bound * (1 + 1e-10), windows.table.value)
        if reached < bound:
            bound, proved, stalled, run = reached, list(leaves), 0, full_run
        closed = bound < goal or is_closed(best_value, bound, run.budget.gap)
        if (
            closed
            or stalled >= MAX_STALLED_BRANCHINGS
            or len(leaves) >= MAX_LEAVES
            or run.stopping() is not None
        ):
            break
        if on_schedule is not None and beam_seconds <= BEAM_SHARE * (now - begun):
            starts = BeamSearch(relaxation, states, worst, rng).search(width, goal, run)
            beam_seconds += run.elapsed() - now
            if starts is None or schedule_value(view, starts) <= best_value:
                width = min(MAX_BEAM_WIDTH, width * 3 // 2)
            else:
                best_value, stalled, run = schedule_value(view, starts), 0, full_run
                on_schedule(starts)
        elif children := _branch(relaxation, worst):
            size = CHILD_STEP_SIZES[len(children[0].fixings) % len(CHILD_STEP_SIZES)]
            leaves[-1:] = [
                relaxation.descend(child, SUBGRADIENT_STEPS, size, goal, run) for child in children
            ]
            stalled += 1
        else:
            break
    return _certificate(windows, groups, proved) if proved else None


def _certificate(
    windows: WindowModel, groups: dict[tuple[int, ...], Automaton], leaves: list[DualNode]
) -> SequencesCertificate:
    automata = list(groups.values())
    multipliers = [np.where(leaf.multipliers < TINY, 0.0, leaf.multipliers) for leaf in leaves]
    fixings = [leaf.fixings for leaf in leaves]
    return SequencesCertificate(
        value=max(
            windows.bound(automata, *leaf) for leaf in zip(fixings, multipliers, strict=True)
        ),
        groups=tuple(groups),
        admitted=tuple(tuple(j for j in fixed if fixed[j]) for fixed in fixings),
        left_out=tuple(tuple(j for j in fixed if not fixed[j]) for fixed in fixings),
        price=np.reshape(multipliers, (len(leaves), -1)),
    )


def _branch(relaxation: LagrangianRelaxation, leaf: DualNode) -> list[DualNode]:
    """Return the children that admit and reject a valuable demand; none if all are fixed.

    Even a fully admitted demand is worth branching on, since requiring it forbids starts of others.
    """
    windows = relaxation.windows
    possible = np.unique(windows.table.demand[windows.allowed(leaf.fixings).any(axis=1)])
    undecided = possible[~windows.required(leaf.fixings)[possible]]
    if not len(undecided):
        return []
    score = relaxation.demand_value * leaf.share * (BRANCHING_BIAS - leaf.share)
    demand = int(undecided[score[undecided].argmax()])
    return [replace(leaf, fixings=leaf.fixings | {demand: side}) for side in (True, False)]
