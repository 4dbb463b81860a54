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
    """Return the experts in index order, the default of serving engines."""
    return answer_of(view, contiguous(view))


@method
def current_baseline(view: View, run: Run) -> Answer:
    """Return the current placement unchanged, even if it violates constraints."""
    assert view.current is not None
    return Answer(plan=Placement(experts=view.current.reshape(view.layers, -1)))


@method
def random_baseline(view: View, run: Run) -> Answer:
    """Sample random permutations of the experts; return the last, with statistics over all."""
    rng = run.rng("random")
    in_index_order = contiguous(view)
    costs = []
    for _ in range(DRAWS):
        layers = []
        for slots in in_index_order:
            # An empty slot holds -1, which selects the appended -1 and so stays empty.
            new_ids = np.append(rng.permutation(view.experts), -1)
            layers.append(new_ids[slots])
        placed = np.array(layers)
        costs.append(total_cost(view, placed))
        if run.stopping():
            break

    p5, p95 = np.percentile(costs, [5, 95]).tolist()
    mean = float(np.mean(costs))
    stderr = float(np.std(costs) / max(len(costs) - 1, 1) ** 0.5)
    spread = Spread(mean=mean, p5=p5, p95=p95, stderr=stderr, draws=len(costs), seed=run.seed)
    return replace(answer_of(view, placed), statistics={view.fields.objective: spread})
