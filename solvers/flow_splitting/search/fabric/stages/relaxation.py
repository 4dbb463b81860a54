"""The stage that solves the LP relaxation, in which flows split freely, and certifies its bound.

The LP's dual variables give each link a length, from which the bound can be verified without a
solver.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.proofs.bounds import arc_metric_bound, metric_bound
from planner.models.flow_splitting.proofs.certificate import ArcMetricProof, MetricProof, StepProof
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.search.fabric.paths.column_generation import generate_columns
from planner.solvers.flow_splitting.search.fabric.stages.state import (
    RoutingState,
    is_plain_leaf_spine,
    solver_run,
)
from planner.solvers.flow_splitting.search.fabric.tabu.search import tabu_search


def solve_flow_lp(state: RoutingState) -> None:
    """Raise the bound to that of the LP relaxation, and aim tabu search at the new bound."""
    if state.has_lp_bound:
        return

    routes = state.routes
    old_bound = state.bound
    lp_run = solver_run(state)
    repaired = repair_overloads(routes, state.coloured, state.bound, lp_run)  # `None` on timeout.
    state.lp_start = repaired or state.lp_start

    # Only the LP's bounds are kept, since its subflows may break the rule of splitting.
    solve_relaxation(state, state.bound, lp_run)

    if not state.is_closed and state.view.splitting != "whole" and state.bound > old_bound:
        subflows = tabu_search(routes, state.best, state.bound, state.run, distinct_paths=True)
        state.submit_subflows(subflows)


def solve_relaxation(state: RoutingState, target: float, run: Run) -> Routed | None:
    """Solve the flow LP, submit its bounds, and return its freely split subflows.

    These finish by `target` if that is possible, and otherwise as early as possible.
    """
    state.has_lp_bound = True

    subflows = None
    for result in generate_columns(state.routes, state.lp_start, target, run):
        subflows = result.subflows
        if result.length is not None:
            state.submit_proof(_metric_proof(state, result.length))
    return subflows


def _metric_proof(state: RoutingState, length: FloatArray) -> StepProof:
    """Return the proof of a bound from the LP's dual variables, a length for each link.

    The bound is sum(size * shortest distance) over the flows / sum(length * rate) over the links.
    """
    view = state.view
    fabric = state.fabric
    if not is_plain_leaf_spine(view):
        return ArcMetricProof(value=arc_metric_bound(view, state.step, length), length=length)

    # On two tiers, the parallel links between a leaf and a spine (a bundle) share one length in the
    # proof: their mean, weighted by rate.
    rate = np.stack([fabric.up, fabric.down])  # Rate[direction, leaf, spine, parallel link].
    bundle_rate = rate.sum(axis=3)
    weighted_length = (length.reshape(rate.shape) * rate).sum(axis=3)
    up, down = weighted_length / np.where(bundle_rate > 0, bundle_rate, 1.0)

    # This proof lets a class of leaves or spines share lengths. Here each is a class of its own.
    leaf = np.arange(fabric.leaves)
    spine = np.arange(fabric.spines)
    value = metric_bound(view, state.step, up, down, leaf, spine)
    return MetricProof(value=value, leaf_class=leaf, spine_class=spine, up=up, down=down)
