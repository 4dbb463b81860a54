"""Baseline placements without a solver: EPLB, contiguous, current and random."""

from dataclasses import replace

import numpy as np

from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run, Spread
from planner.solvers.expert_placement.common import greedy
from planner.solvers.expert_placement.common.answers import answer_of, method

DRAWS = 20
"""Number of placements that the baseline `random` samples."""


@method
def eplb(view: View, run: Run) -> Answer:
    """Return the placement of EPLB."""
    return answer_of(view, greedy.eplb_placement(view, view.profile.loads))


@method
def contiguous_baseline(view: View, run: Run) -> Answer:
    """Return the contiguous placement."""
    return answer_of(view, contiguous(view))


@method
def current_baseline(view: View, run: Run) -> Answer:
    """Return the current placement unchanged, even if it violates constraints."""
    assert view.current is not None
    return Answer(plan=Placement(experts=view.current.reshape(view.layers, -1)))


@method
def random_baseline(view: View, run: Run) -> Answer:
    """Sample random permutations of the experts; return the last, with statistics over all."""
    rng, slots, values = run.rng("random"), contiguous(view), []
    for _ in range(DRAWS):
        placed = np.array([np.append(rng.permutation(view.experts), -1)[row] for row in slots])
        values.append(total_cost(view, placed))
        if run.stopping():
            break
    low, high = np.percentile(values, [5, 95]).tolist()
    mean, error = float(np.mean(values)), float(np.std(values) / max(len(values) - 1, 1) ** 0.5)
    spread = Spread(mean=mean, p5=low, p95=high, stderr=error, draws=len(values), seed=run.seed)
    return replace(answer_of(view, placed), statistics={view.fields.objective: spread})
