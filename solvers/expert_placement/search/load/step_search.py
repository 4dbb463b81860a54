"""Multi-start local search for `step_load`, the peak GPU load summed over the steps.

This applies the descent of `solvers.rebalancing`, which minimises the expected peak under a
Gaussian load forecast, to an instance's speeds, replica rule, groups and pins. A placement
[L, G, c] holds the expert in each of c slots of G GPUs in L layers.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import (
    peaks,
    shares_of,
    split_peaks,
    step_loads,
)
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.groups import group_mask, reassign_groups
from planner.solvers.rebalancing.neighbourhood import Constraints, Neighbourhood
from planner.solvers.rebalancing.replicas import apportion, even_shares
from planner.solvers.rebalancing.search import QUICK, THOROUGH, Effort, descend, swap_in_teams

STEADY_SLACK = 0.005
"""Share by which the option `steady` may raise a layer's `load`."""
RESTART_NOISE = 0.7
"""Standard deviation of the logarithm of the factors that perturb loads for a restart."""


def step_forecast(view: View) -> Forecast:
    """Return the forecast from the steps of the profile."""
    layers = [view.profile.by_step(layer) for layer in range(view.layers)]
    return Forecast.fitted(layers, view.model.groups or 1)


def constraints(
    view: View, placed: IntArray, held: BoolArray | None = None, caps: FloatArray | None = None
) -> Constraints:
    """Return the constraints on a descent from `placed` [L, G, c].

    Moves count only from a placement `held` [L, G, E]. `caps` [L] limit the peaks of the totals.
    """
    nodes, groups = (view.nodes, view.groups) if view.groups else (1, 1)
    allowed = group_mask(placed, nodes, groups)
    return Constraints(
        speed=view.speed,
        allowed=allowed if view.allowed is None else allowed & view.allowed,
        is_move=np.zeros_like(allowed) if held is None else ~held,
        nodes=nodes,
        moves_per_gpu=view.fields.limits.moves_per_gpu,
        distinct=view.fields.limits.distinct_gpus,
        max_time=caps,
        shares=view.planning_rule.shares if view.planning_rule else even_shares,
    )


def minimise_step_load(
    view: View,
    starts: Sequence[IntArray],
    run: Run,
    *,
    restarts: int = 0,
    depth: Effort = THOROUGH,
    caps: FloatArray | None = None,
) -> IntArray:
    """Descend from each start; return, layer by layer, the candidate of lowest `step_load`.

    A restart first descends on randomly perturbed loads, to leave the local optimum.
    """
    forecast, candidates = step_forecast(view), list(starts)
    if view.groups > view.nodes > 1 and view.allowed is None and caps is None:
        speed = view.speed.reshape(view.nodes, -1).sum(axis=1)
        candidates[-1] = reassign_groups(forecast, starts[-1], speed, view.groups, None)

    def descended(forecast: Forecast, start: IntArray, depth: Effort = depth) -> IntArray:
        state = Neighbourhood(forecast, constraints(view, start, caps=caps), start)
        if not view.planning_rule:
            swap_in_teams(state, should_stop=run.stopping)
        return descend(state, depth, should_stop=run.stopping)

    starts = list(candidates)
    if caps is None and not run.stopping():
        apportioned = apportion(forecast, starts[0], constraints(view, starts[0]).allowed)
        # The bound can misjudge replica counts, so each stage is a candidate.
        swapped = descended(forecast, apportioned, QUICK._replace(replaces=False))
        starts[0] = descended(forecast, swapped, QUICK)
        candidates += [swapped, starts[0]]
    if depth != QUICK:
        candidates += [descended(forecast, start) for start in starts if not run.stopping()]
    rng = run.rng("steps")
    for _ in range(restarts):
        if not run.stopping():
            noisy = Forecast.exact(
                forecast.mean * rng.lognormal(0, RESTART_NOISE, forecast.mean.shape)
            )
            candidates.append(descended(noisy, candidates[-1]))
            candidates.append(descended(forecast, candidates[-1]))
    values = [step_loads(view, view.profile, plan, shares_of(view, plan)) for plan in candidates]
    return np.asarray(np.array(candidates)[np.argmin(values, axis=0), np.arange(view.layers)])


def reduce_step_peaks(view: View, best: IntArray, greedy: IntArray, run: Run) -> IntArray:
    """Lower the `step_load` of `best` [L, G, c] at a small cost in total `load`.

    A layer's `load` rises by at most `STEADY_SLACK`, and not beyond EPLB's. `greedy` is a second
    starting point.
    """
    weights = view.profile.weights
    eplb_peaks = peaks(weights, eplb_placement(view, weights), view.speed)
    best_peaks = split_peaks(view, weights, best)
    caps = np.clip(eplb_peaks, best_peaks, best_peaks * (1 + STEADY_SLACK))
    # Greedy replication splits the busiest experts, which also vary most.
    start = np.where((split_peaks(view, weights, greedy) <= caps)[:, None, None], greedy, best)
    return minimise_step_load(view, [best, start], run, caps=caps)
