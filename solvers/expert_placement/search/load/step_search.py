"""Multi-start local search for `step_load`, the peak GPU load summed over the steps.

The related objective `load` has only one peak per layer, for the loads summed over all steps.

The descent of `solvers.rebalancing` minimises a bound on the expected peak under a Gaussian
forecast of the loads. This module runs it from several starts, under an instance's constraints.
Since that bound is only a surrogate, every result is a candidate, and each layer takes the
candidate with the lowest `step_load` on the recording.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.expert_placement.costs.loads import peaks, shares_of, split_peaks, step_loads
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.groups import group_mask, reassign_groups
from planner.solvers.rebalancing.neighbourhood import Constraints, Neighbourhood
from planner.solvers.rebalancing.replicas import apportion, even_shares
from planner.solvers.rebalancing.rows import Rows
from planner.solvers.rebalancing.search import QUICK, THOROUGH, Effort, descend, swap_in_teams

STEADY_SLACK = 0.005
"""Share by which the option `steady` may raise a layer's `load`."""
RESTART_NOISE = 0.7
"""Standard deviation of the log-normal noise on the loads of a restart."""

_QUICK_SWAPS = QUICK._replace(replaces=False)
"""A short descent that only swaps replicas, and so keeps their counts."""


def step_forecast(view: View) -> Forecast:
    """Return the forecast of the loads that is fitted to the recorded steps."""
    layers = [view.profile.by_step(layer) for layer in range(view.layers)]  # Each is [step, E].
    return Forecast.fitted(layers, view.model.groups or 1)


def objective_forecast(view: View) -> Forecast:
    """Return `step_forecast` if each step has its own peak, and else the total loads."""
    return step_forecast(view) if view.sums_steps else Forecast.exact(view.profile.weights)


def _nodes_and_groups(view: View) -> tuple[int, int]:
    """Return the numbers of nodes and of expert groups, each of which must stay on one node.

    Such groups come from group-limited routing. An instance without this requirement counts as one
    group on one node, which admits every expert everywhere.
    """
    if not view.confined_groups:
        return 1, 1
    return view.nodes, view.confined_groups


def constraints(
    view: View,
    placed: IntArray,
    current: BoolArray | None = None,
    caps: FloatArray | None = None,
    rows: Rows | None = None,
) -> Constraints:
    """Return the constraints on a descent from `placed`.

    `current` [L, G, E] says which experts each GPU has already; without it, no moves are counted.
    `caps` [L] limit each layer's `load`, and `rows` are the user's rules.
    """
    # `allowed` [L, G, E] admits an expert to the nodes that hold its group in `placed`.
    nodes, groups = _nodes_and_groups(view)
    allowed = group_mask(placed, nodes, groups)
    return Constraints(
        speed=view.speed,
        allowed=allowed if view.pin_mask is None else allowed & view.pin_mask,
        is_move=np.zeros_like(allowed) if current is None else ~current,
        nodes=nodes,
        moves_per_gpu=view.fields.limits.moves_per_gpu,
        distinct=view.fields.limits.distinct_gpus,
        max_time=caps,
        # A serving engine may have its own rule for dividing an expert's tokens among its replicas.
        shares=view.planning_rule.shares if view.planning_rule else even_shares,
        rows=rows,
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
    """Return the placement [L, G, c] with the best candidate of each layer.

    The candidates are the starts, and the results of four phases:

    1. Move whole groups of experts between the nodes of the last start.
    2. Choose new replica counts for the first start.
    3. Descend from every start.
    4. Restart from the latest candidate.

    Phases 1 and 2 cannot respect `caps`, and are skipped if there are any.

    Parameters
    ----------
    view
        The instance as arrays.
    starts
        Feasible placements to descend from.
    run
        Tells the search when to stop, and seeds it.
    restarts
        Number of times that the search leaves its local optimum, by a descent on perturbed loads.
    depth
        Effort of the descents in phases 3 and 4. The low effort `QUICK` skips phase 3.
    caps
        [L] limit on each layer's `load`, if any.
    """
    forecast = step_forecast(view)

    def descend_from(start: IntArray, loads: Forecast, effort: Effort) -> IntArray:
        state = Neighbourhood(loads, constraints(view, start, caps=caps), start)

        # Swaps within small, disjoint teams of GPUs remove most of the imbalance cheaply. They need
        # equal shares among an expert's replicas, which an engine's own rule does not ensure.
        has_equal_shares = not view.planning_rule
        if has_equal_shares:
            swap_in_teams(state, should_stop=run.stopping)
        return descend(state, effort, should_stop=run.stopping)

    # Phase 1.
    starts = list(starts)
    if caps is None:
        starts[-1] = _with_balanced_groups(view, forecast, starts[-1])
    candidates = list(starts)

    # Phase 2. The surrogate can misjudge replica counts. So a first descent keeps the new counts,
    # a second may change them, and both results are candidates.
    if caps is None and not run.stopping():
        apportioned = apportion(forecast, starts[0], constraints(view, starts[0]).allowed)
        with_fixed_counts = descend_from(apportioned, forecast, _QUICK_SWAPS)
        with_free_counts = descend_from(with_fixed_counts, forecast, QUICK)
        candidates += [with_fixed_counts, with_free_counts]
        starts[0] = with_free_counts

    # Phase 3.
    if depth != QUICK:
        for start in starts:
            if run.stopping():
                break
            candidates.append(descend_from(start, forecast, depth))

    # Phase 4. A restart descends on noisy mean loads, and then on the forecast again.
    rng = run.rng("steps")
    for _ in range(restarts):
        if run.stopping():
            break
        noise = rng.lognormal(0, RESTART_NOISE, forecast.mean_load.shape)
        perturbed = descend_from(candidates[-1], Forecast.exact(forecast.mean_load * noise), depth)
        candidates += [perturbed, descend_from(perturbed, forecast, depth)]

    return _best_of_each_layer(view, candidates)


def _with_balanced_groups(view: View, forecast: Forecast, placed: IntArray) -> IntArray:
    """Return the placement with whole groups balanced over the nodes, where that is possible."""
    nodes, groups = _nodes_and_groups(view)
    if nodes == 1 or groups <= nodes:  # Balancing needs several nodes with several groups each.
        return placed

    has_pins = view.pin_mask is not None
    if has_pins:  # Moving a group could take an expert off the GPUs to which it is pinned.
        return placed

    node_speed = view.speed.reshape(nodes, -1).sum(axis=1)
    return reassign_groups(forecast, placed, node_speed, groups, max_moves=None)


def _best_of_each_layer(view: View, candidates: list[IntArray]) -> IntArray:
    """Return the placement that takes each layer from the candidate with its lowest `step_load`."""
    # `costs` is [candidate, L].
    costs = [step_loads(view, view.profile, plan, shares_of(view, plan)) for plan in candidates]
    best_candidate = np.argmin(costs, axis=0)  # [L]
    return np.asarray(np.array(candidates)[best_candidate, np.arange(view.layers)])


def reduce_step_peaks(view: View, best: IntArray, greedy: IntArray, run: Run) -> IntArray:
    """Lower the `step_load` of `best` [L, G, c], the placement with the lowest `load`.

    A layer's `load` rises by at most `STEADY_SLACK`, and not beyond that of DeepSeek's heuristic
    EPLB. `greedy`, the placement before the local search, is a second start.
    """
    # A peak [L] is a layer's `load`. `peaks` assumes equal shares among an expert's replicas, and
    # `split_peaks` applies the engine's own rule if there is one.
    weights = view.profile.weights  # [L, E] load of each expert over all steps.
    eplb_peaks = peaks(weights, eplb_placement(view, weights), view.speed)
    best_peaks = split_peaks(view, weights, best)
    caps = np.clip(eplb_peaks, best_peaks, best_peaks * (1 + STEADY_SLACK))

    # Greedy replication splits the busiest experts, which also vary most. That makes `greedy` a
    # good start, in those layers in which it is within the cap.
    is_within_cap = split_peaks(view, weights, greedy) <= caps
    second_start = np.where(is_within_cap[:, None, None], greedy, best)
    return minimise_step_load(view, [best, second_start], run, caps=caps)
