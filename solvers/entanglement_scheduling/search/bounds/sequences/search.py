"""Best-first branch and bound over admissions, with Lagrangian bounds and a beam search.

The search narrows the gap between the best known schedule and an upper bound from both sides. Each
leaf of its tree fixes some demands as admitted or rejected, and has a Lagrangian bound whose
multipliers `relaxation` optimises. The highest bound of any leaf holds for all schedules.

The relaxed constraint says that an admitted demand starts once in each of its windows, which are
its consecutive periods. Pools of qubits are put into groups. Each group has a multiplier for every
window. It also has an automaton, whose paths are the starts that do not collide on its pools.

Each iteration takes the weakest leaf, which has the highest bound. If the beam search has had less
than its share of the time, it looks for a better schedule with the leaf's multipliers. Otherwise
the leaf is split on one demand. The certificate lists the decisions and multipliers of all leaves.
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
from planner.solvers.entanglement_scheduling.search.bounds.sequences.beam import BeamSearch
from planner.solvers.entanglement_scheduling.search.bounds.sequences.pool_groups import pool_groups
from planner.solvers.entanglement_scheduling.search.bounds.sequences.relaxation import (
    DualNode,
    LagrangianRelaxation,
)
from planner.solvers.entanglement_scheduling.search.bounds.sequences.usage_states import UsageStates

MAX_LEAVES = 100
"""Most leaves of a certificate."""
MAX_STALLED_BRANCHINGS = 6
"""Branchings without a better bound or schedule after which the search ends."""
TRIAL_SHARE = 0.3
"""Share of the time after which the search ends unless it has improved something."""
SUBGRADIENT_STEPS = 60
"""Subgradient steps on the multipliers of each node of the tree."""
ROOT_STEP_SIZE, CHILD_STEP_SIZES = 0.15, (0.02, 0.07)
"""Initial step sizes. They alternate with depth, as a child's optimum may be near or far."""
MIN_BEAM_WIDTH, MAX_BEAM_WIDTH = 100, 3000
"""The beam widens within this range while it finds no better schedule."""
BEAM_SHARE = 0.45
"""Share of the time for the beam search."""
BRANCHING_BIAS = 1.3
"""The search branches on the demand with the highest score, value * x * (bias - x), where x is its
admitted fraction in the relaxation. A bias above 1 keeps the score positive at x = 1."""


def lagrangian_search(
    view: View,
    best_value: float,
    bound: float,
    run: Run,
    on_schedule: Callable[[Starts], None] | None = None,
) -> SequencesCertificate | None:
    """Return a certificate that improves on `bound`, if one is found.

    The caller must have checked with `supports_sequence_bound` that this bound applies.

    Parameters
    ----------
    best_value
        The objective of the best schedule known.
    bound
        The best upper bound known.
    on_schedule
        Called with each better schedule. Without it, or under a jitter limit, none is sought.
    """
    # At first, `clock` allows only a trial share of the time. Once the search has improved the
    # bound or the schedule, it is replaced by `run`, which allows all of it.
    clock: Run = run.part(TRIAL_SHARE)
    begun = clock.elapsed()

    # The search needs a group whose automaton is small enough, and a protocol of non-zero value.
    # `windows.table` lists the protocols of all demands, each with its `value` to the objective.
    windows = WindowModel(view)
    groups = pool_groups(windows, clock)  # The automaton of each group, keyed by its pools.
    value_gcd = value_grid(windows.table.value)  # `None` if all values are zero.
    if not groups or value_gcd is None:
        return None

    relaxation = LagrangianRelaxation(windows, list(groups.values()))
    states = UsageStates(relaxation)
    rng = clock.rng("beam")
    if _has_jitter_limit(view):  # The beam search would ignore it, so it is switched off.
        on_schedule = None

    # Any improvement is at least the gcd of the values; slightly less allows for rounding.
    min_gain = max(0.999 * float(value_gcd), 1e-9 * bound)
    root = relaxation.root(clock)
    leaves = [
        relaxation.descend(root, SUBGRADIENT_STEPS, ROOT_STEP_SIZE, best_value + min_gain, clock)
    ]

    certified_leaves: list[DualNode] = []  # The tree that gave the best bound.
    beam_width = MIN_BEAM_WIDTH
    beam_seconds = 0.0
    stalled = 0
    while True:
        leaves.sort(key=lambda leaf: leaf.bound)
        weakest = leaves[-1]
        now = clock.elapsed()
        goal = best_value + min_gain  # The least value of a better schedule.

        # Every objective value is a multiple of the gcd, so the bound is rounded down to such a
        # multiple. The factor allows for the certificate's margin against floating-point error.
        tree_bound = round_down(weakest.bound * (1 + 1e-10), windows.table.value)
        if tree_bound < bound:
            bound = tree_bound
            certified_leaves = list(leaves)
            stalled = 0
            clock = run

        # Stop if no better schedule exists, or if the best one is within the permitted gap.
        if bound < goal or is_closed(best_value, bound, clock.budget.gap):
            break
        if stalled >= MAX_STALLED_BRANCHINGS or len(leaves) >= MAX_LEAVES or clock.stopping():
            break

        if on_schedule is not None and beam_seconds <= BEAM_SHARE * (now - begun):
            starts = BeamSearch(relaxation, states, weakest, rng).search(beam_width, goal, clock)
            beam_seconds += clock.elapsed() - now
            if starts is None or schedule_value(view, starts) <= best_value:
                beam_width = min(MAX_BEAM_WIDTH, beam_width * 3 // 2)
            else:
                best_value = schedule_value(view, starts)
                stalled = 0
                clock = run
                on_schedule(starts)
            continue

        children = _branch(relaxation, weakest, goal, clock)
        if not children:
            break
        leaves[-1:] = children
        stalled += 1

    return _certificate(windows, groups, certified_leaves) if certified_leaves else None


def _has_jitter_limit(view: View) -> bool:
    """Return whether a demand limits the irregularity of its starts, and has several per cycle."""
    return any(
        demand.jitter is not None and demand.period < view.hyperperiod for demand in view.demands
    )


def _certificate(
    windows: WindowModel, groups: dict[tuple[int, ...], Automaton], leaves: list[DualNode]
) -> SequencesCertificate:
    """Return the certificate of a tree, with its bound recomputed as the verifier does."""
    automata = list(groups.values())
    multipliers = [np.where(leaf.multipliers < TINY, 0.0, leaf.multipliers) for leaf in leaves]
    fixings = [leaf.fixings for leaf in leaves]  # Each maps a demand to whether it is admitted.
    bounds = [
        windows.bound(automata, fixed, leaf_multipliers)
        for fixed, leaf_multipliers in zip(fixings, multipliers, strict=True)
    ]
    return SequencesCertificate(
        value=max(bounds),
        groups=tuple(groups),
        admitted=tuple(tuple(j for j in fixed if fixed[j]) for fixed in fixings),
        left_out=tuple(tuple(j for j in fixed if not fixed[j]) for fixed in fixings),
        price=np.reshape(multipliers, (len(leaves), -1)),
    )


def _branch(
    relaxation: LagrangianRelaxation, leaf: DualNode, goal: float, run: Run
) -> list[DualNode]:
    """Return the children that admit and reject a valuable demand; none if all are fixed.

    Each child's multipliers are optimised until its bound is below `goal`, or the steps run out.
    A demand is worth branching on even if the relaxation admits it fully: once it is required,
    other demands lose every start that would leave it no room in one of its windows.
    """
    windows = relaxation.windows

    # `allowed` is (protocols of all demands, slots). A demand is undecided if one of its protocols
    # can still start somewhere, and it is neither mandatory nor fixed as admitted.
    has_starts = windows.allowed(leaf.fixings).any(axis=1)
    possible = np.unique(windows.table.demand[has_starts])  # The demands of those protocols.
    undecided = possible[~windows.required(leaf.fixings)[possible]]
    if not len(undecided):
        return []

    fraction = leaf.admitted_fraction
    score = relaxation.demand_value * fraction * (BRANCHING_BIAS - fraction)
    demand = int(undecided[score[undecided].argmax()])

    depth = len(leaf.fixings) + 1
    step_size = CHILD_STEP_SIZES[depth % len(CHILD_STEP_SIZES)]
    children = []
    for is_admitted in (True, False):
        child = replace(leaf, fixings=leaf.fixings | {demand: is_admitted})
        children.append(relaxation.descend(child, SUBGRADIENT_STEPS, step_size, goal, run))
    return children
