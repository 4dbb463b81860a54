"""Per-layer choice between a balanced placement and one that keeps expert groups on their nodes.

A prefill sends a token once to each node that it reaches, so hierarchical EPLB can be faster than
a better balanced plan. Only such a plan is changed, because decoding gains nothing from the groups
and pays for their imbalance. EPLB must save `min_saving` of the time. The held-out steps decide
whether it does, but not which layers change.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.readable import counted
from planner.models.expert_placement.costs.layer_time import layer_times
from planner.models.expert_placement.costs.loads import shares_of
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.expert_placement.common.margins import min_saving
from planner.solvers.expert_placement.common.scores import score, scored_placement
from planner.solvers.expert_placement.search.load.stages.finishing import with_few_moves
from planner.solvers.expert_placement.search.load.stages.quick_start import quick_placement
from planner.solvers.expert_placement.search.load.step_search import minimise_step_load
from planner.solvers.rebalancing.search import QUICK


def with_faster_layers(view: View, answer: Answer, run: Run) -> Answer:
    """Return the answer with groups on nodes where that is faster, if it loses to EPLB."""
    plan = answer.plan
    if not isinstance(plan, Placement) or not _loses_to_hierarchical_eplb(view, plan):
        return answer

    balanced = plan.by_gpu(view)
    placed = _with_grouped_layers(view, balanced, run)
    grouped_layers = int((placed != balanced).any(axis=(1, 2)).sum())
    if not grouped_layers:
        return answer

    # The trial stands for the plan, so it takes the same step without the held-out loads.
    trial = plan.trial
    if trial is not None and view.trial is not None:
        regrouped = _with_grouped_layers(view.trial, trial.experts.reshape(placed.shape), run)
        trial = trial.model_copy(update={"experts": regrouped.reshape(view.layers, -1)})

    note = (
        f"In {counted(grouped_layers, 'layer')} the expert groups stay on their nodes, as the "
        "prefill would otherwise be slower than with hierarchical EPLB. That can slow down "
        "decoding; `workload.placed_by_time: false` gives the best balance."
    )
    return replace(
        answer,
        plan=Placement(experts=placed.reshape(view.layers, -1), trial=trial),
        objective=None,  # Otherwise a stopped run would prefer its incumbent's lower objective.
        notes=(*answer.notes, note),
        is_final=True,  # A further method would trade the time back for the objective.
    )


def _loses_to_hierarchical_eplb(view: View, plan: Placement) -> bool:
    """Return whether EPLB is faster as the answer compares it: on held-out steps, if any."""
    test_view, placed, shares = scored_placement(view, plan)
    plan_time = score("layer_time", test_view, placed, shares)

    # Engines split tokens evenly among the replicas that their own EPLB places.
    eplb = eplb_placement(with_groups_on_nodes(view), test_view.profile.loads)
    eplb_time = score("layer_time", test_view, eplb, shares=None)
    return 1 - eplb_time / plan_time > min_saving(view)


def _with_grouped_layers(view: View, balanced: IntArray, run: Run) -> IntArray:
    """Return `balanced` [L, G, c], with the layers of a quick grouped plan that are faster."""
    grouped_view = with_groups_on_nodes(view)
    start = quick_placement(grouped_view, run)
    improved = minimise_step_load(grouped_view, [start], run, depth=QUICK)
    grouped = with_few_moves(grouped_view, improved, run, QUICK)
    assert grouped is not None  # Moves have no limit.
    return faster_of_each_layer(view, balanced, grouped)


def faster_of_each_layer(view: View, balanced: IntArray, grouped: IntArray) -> IntArray:
    """Return the placement [L, G, c] that takes each layer from the faster of two."""
    is_faster = _times(view, grouped) < _times(view, balanced)
    return np.where(is_faster[:, None, None], grouped, balanced)


def with_groups_on_nodes(view: View) -> View:
    """Return the view in which each group of experts must stay on one node."""
    return replace(view, confined_groups=view.node_groups)


def _times(view: View, placed: IntArray) -> FloatArray:
    """Return the seconds [L] of each layer, on the loads that are planned on."""
    times = layer_times(view, view.profile, placed, shares_of(view, placed))
    return times.experts + times.exchange
