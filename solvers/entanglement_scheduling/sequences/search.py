"""Branch and bound over who is admitted: the worst case is priced, searched and split in turn."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.rounding import TINY
from planner.models.entanglement_scheduling.proofs.automaton import Automaton
from planner.models.entanglement_scheduling.proofs.certificate import SequencesCertificate
from planner.models.entanglement_scheduling.proofs.sequences import Windows
from planner.models.entanglement_scheduling.proofs.utilisation import grid_of, round_down
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.entanglement_scheduling.answers import worth_of
from planner.solvers.entanglement_scheduling.model.programme import Starts
from planner.solvers.entanglement_scheduling.sequences.beam import Beam, Occupations
from planner.solvers.entanglement_scheduling.sequences.relaxation import (
    Priced,
    Relaxation,
    groups_of,
)

LEAVES = 100
"""Most cases of a certificate."""
PATIENCE = 6
"""Cases split without a better bound or schedule, after which the search ends."""
TRIAL = 0.3
"""Share of the time after which the search ends unless it has improved something."""
STEPS = 60
"""Steps of one descent."""
FIRST_STEP, LATER_STEPS = 0.15, (0.02, 0.07)
"""Sizes of steps at the root, and in turn below it: prices may have far to go, or be near."""
NARROWEST, WIDEST = 100, 3000
"""Partial schedules of a beam; it widens while nothing better is found."""
BEAM_SHARE = 0.45
"""Of the time."""


def search(
    view: View, worth: float, bound: float, run: Run, found: Callable[[Starts], None] | None = None
) -> SequencesCertificate | None:
    """Return a proof of less than `bound`, if the run finds one, for a view that `has_sequences`.

    Parameters
    ----------
    worth
        The objective of the best schedule known.
    found
        Told of each better schedule. None is looked for without it, or under a limit on jitter.
    """
    whole, run = run, run.part(TRIAL)
    begun, windows = run.elapsed(), Windows(view)
    groups, grid = groups_of(windows, run), grid_of(windows.table.value)
    if not groups or grid is None:
        return None
    relaxation = Relaxation(windows, list(groups.values()))
    occupations, rng = Occupations(relaxation), run.rng("beam")
    if any(want.jitter is not None and want.period < view.hyperperiod for want in view.demands):
        found = None
    # A better schedule is better by the grid of values; a little less allows for rounding.
    gain = max(0.999 * float(grid), 1e-9 * bound)
    leaves = [relaxation.descend(relaxation.root(run), STEPS, FIRST_STEP, worth + gain, run)]
    proved: list[Priced] = []
    width, beam_seconds, idle = NARROWEST, 0.0, 0
    while True:
        leaves.sort(key=lambda leaf: leaf.bound)
        worst, now, goal = leaves[-1], run.elapsed(), worth + gain
        reached = round_down(worst.bound * (1 + 1e-10), windows.table.value)
        if reached < bound:
            bound, proved, idle, run = reached, list(leaves), 0, whole
        closed = bound < goal or is_closed(worth, bound, run.budget.gap)
        if closed or idle >= PATIENCE or len(leaves) >= LEAVES or run.stopping() is not None:
            break
        if found is not None and beam_seconds <= BEAM_SHARE * (now - begun):
            starts = Beam(relaxation, occupations, worst, rng).search(width, goal, run)
            beam_seconds += run.elapsed() - now
            if starts is None or worth_of(view, starts) <= worth:
                width = min(WIDEST, width * 3 // 2)
            else:
                worth, idle, run = worth_of(view, starts), 0, whole
                found(starts)
        elif cases := _split(relaxation, worst):
            size = LATER_STEPS[len(cases[0].case) % len(LATER_STEPS)]
            leaves[-1:] = [relaxation.descend(each, STEPS, size, goal, run) for each in cases]
            idle += 1
        else:
            break
    return _certificate(windows, groups, proved) if proved else None


def _certificate(
    windows: Windows, groups: dict[tuple[int, ...], Automaton], leaves: list[Priced]
) -> SequencesCertificate:
    automata = list(groups.values())
    prices = [np.where(leaf.price < TINY, 0.0, leaf.price) for leaf in leaves]
    cases = [leaf.case for leaf in leaves]
    return SequencesCertificate(
        value=max(windows.bound(automata, *leaf) for leaf in zip(cases, prices, strict=True)),
        groups=tuple(groups),
        admitted=tuple(tuple(j for j in case if case[j]) for case in cases),
        left_out=tuple(tuple(j for j in case if not case[j]) for case in cases),
        price=np.reshape(prices, (len(leaves), -1)),
    )


def _split(relaxation: Relaxation, leaf: Priced) -> list[Priced]:
    """Return a case with and without a valuable demand; nothing where all are decided.

    One that is admitted in full counts too, since requiring it forbids starts of others.
    """
    windows = relaxation.windows
    possible = np.unique(windows.table.demand[windows.allowed(leaf.case).any(axis=1)])
    undecided = possible[~windows.required(leaf.case)[possible]]
    if not len(undecided):
        return []
    score = relaxation.worth * leaf.share * (1.3 - leaf.share)
    demand = int(undecided[score[undecided].argmax()])
    return [replace(leaf, case=leaf.case | {demand: side}) for side in (True, False)]
