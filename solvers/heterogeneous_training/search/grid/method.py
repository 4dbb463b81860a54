"""The search for a grid of scattered devices: rounds of annealing, and an exact dynamic program.

Rows of the grid are pipeline stages, and columns are data-parallel pipelines. Devices lie in
*regions*. An *arrangement* is a vector with the region of each grid position, row by row, followed
by those of any unused devices. The objective is the communication time in seconds.

Several arrangements, the *walks*, are annealed together. After each round, a bottleneck matching
reconnects consecutive rows optimally, and the best walks start the next round. With few regions,
a dynamic program over *mixes*, the numbers of a stage's devices by region, finds the optimum.
"""

import contextlib
import math
from dataclasses import replace
from itertools import count

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import WorkCertificate
from planner.models.heterogeneous_training.proofs.grids.neighbour_bound import neighbour_bound
from planner.solvers.contract import Answer, Part, Run
from planner.solvers.heterogeneous_training.common.proof import WorkBoundIncumbent, certify_bound
from planner.solvers.heterogeneous_training.search.grid.annealing import WALKS, GridAnnealer
from planner.solvers.heterogeneous_training.search.grid.mixes import best_mixes_below

_SURVIVORS = 4
"""The best walks, from which all start in the next round."""
_MIN_ROUND_SECONDS = 0.2
"""Seconds that must be left to start a further round."""
_TIME_SHARE = 0.6
"""Share of the remaining time for one round of annealing, or one run of the dynamic program."""

_ROUNDING = 1e-10
"""Relative difference below which two times count as equal."""


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best grid found, which is proved optimal if the dynamic program finishes."""
    scattered = instance.scattered
    assert scattered is not None
    bound = neighbour_bound(scattered)
    if math.isinf(bound):  # There are too few devices to fill the grid.
        return Answer(certificate=WorkCertificate(value=None), infeasible=True)

    annealer = GridAnnealer(scattered)
    incumbent = WorkBoundIncumbent(bound, run)
    arrangements = annealer.starts(run.rng("starts"))  # [walk, position]
    rng = run.rng("annealing")

    # A `part` of a run has a share of its remaining time, and records whether a limit ended it.
    search_run = run.part()

    for round_index in count():
        previous_objective = incumbent.objective
        round_run = search_run.part(_TIME_SHARE)

        # Round 0 does not anneal, since the first arrangements or the dynamic program may suffice.
        if round_index > 0:
            for _ in annealer.anneal(arrangements, rng, round_run):
                incumbent.submit(*annealer.best_plan(arrangements))
        arrangements = np.array([annealer.matched(arrangement) for arrangement in arrangements])
        incumbent.submit(*annealer.best_plan(arrangements))

        if incumbent.objective <= bound * (1 + _ROUNDING):
            break
        if _solve_exactly(scattered, annealer, incumbent, search_run):
            break
        if round_index == 0:
            continue

        # A round that ran to its end without a gain gives no reason to expect one from the next.
        has_stalled = incumbent.objective == previous_objective and round_run.ended_by is None
        is_within_gap = incumbent.objective <= bound * (1 + run.budget.gap)
        if has_stalled or is_within_gap:
            break

        # Further rounds run only under a time limit, while enough of it is left.
        if run.remaining() is None or search_run.lacks(_MIN_ROUND_SECONDS):
            break

        # The fastest walks are repeated in turn, until there are `WALKS` again.
        survivors = annealer.times(arrangements).argsort()[:_SURVIVORS]
        arrangements = arrangements[np.resize(survivors, WALKS)]

    # The answer's certificate proves only the neighbour `bound`. The dynamic program may have
    # raised `incumbent.bound` above it, and `certify_bound` tries to prove that value too.
    answer = replace(incumbent.answer(), stopped_by=search_run.ended_by)
    return certify_bound(instance, answer, bound, incumbent.bound, run)


def _solve_exactly(
    scattered: Scattered, annealer: GridAnnealer, incumbent: WorkBoundIncumbent, run: Part
) -> bool:
    """Improve `incumbent` and its bound by the dynamic program; return whether that finished.

    A better plan prunes more, so a later attempt may finish where an earlier one did not.
    """
    with contextlib.suppress(StoppedError):
        run.check()
        cutoff = incumbent.objective * (1 - _ROUNDING)
        outcome = best_mixes_below(scattered, cutoff, run.part(_TIME_SHARE).check)
        if outcome is None:  # The program is too large.
            return False

        # `mixes[stage, region]` counts devices. It is `None` if no grid beats the cutoff.
        optimum, mixes = outcome
        incumbent.bound = optimum * (1 - _ROUNDING)
        if mixes is not None:
            rows = [np.repeat(np.arange(len(mix)), mix) for mix in mixes]
            single_walk = np.concatenate(rows)[None]  # [1, position]
            incumbent.submit(*annealer.best_plan(single_walk))
        return True
    return False
