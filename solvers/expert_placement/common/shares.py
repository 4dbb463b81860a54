"""Linear program that divides each expert's tokens among its replicas, as in DeepSeek's LPLB."""

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import layer_costs, slot_loads
from planner.models.expert_placement.proofs.peaks import step_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp

TERMS = 200_000
"""Slots times steps of the LP above which consecutive steps are merged."""


def best_shares(view: View, placed: IntArray, run: Run) -> FloatArray | None:
    """Return the slots' shares [layers, slots] that minimise the peaks; `None` on a timeout.

    Minimise the sum of z[t, l]: an expert's shares sum to 1, and a GPU's load in step t is at
    most speed x z[t, l].
    """
    weights, slot = view.profile.weights, np.arange(placed.size)
    steps = step_weights(view, max(TERMS // placed.size, 1))
    relative = len(steps) * steps / np.maximum(weights.mean(axis=1, keepdims=True), 1e-300)
    expert = slot // view.width * view.experts + placed.ravel()
    sum_to_one = sparse.coo_array((np.ones(len(slot)), (expert, slot)))
    cells = (slot // view.slots, slot)
    load = sparse.vstack([sparse.coo_array((step.ravel()[expert], cells)) for step in relative])
    peaks = len(steps) * view.layers
    peak = sparse.kron(sparse.eye_array(peaks), -view.speed[:, None] / view.speed.mean())
    cost, rows = np.repeat([0.0, 1.0], [len(slot), peaks]), [weights.size, load.shape[0]]
    outcome = solve_lp(
        cost,
        sparse.block_array([[sum_to_one, None], [load, peak]], format="csc"),
        np.repeat([1.0, -np.inf], rows),
        np.repeat([1.0, 0.0], rows),
        np.zeros(len(cost)),
        np.full(len(cost), np.inf),
        run=run,
    )
    if outcome.values is None:
        return None
    shares = np.maximum(outcome.values[: len(slot)], 0.0).reshape(placed.shape)
    # Shares that fit merged steps can lose to equal ones on the single steps.
    costs, equal = (layer_costs(view, view.profile, placed, split) for split in (shares, None))
    shares[costs > equal] = 1.0
    return slot_loads(np.ones_like(weights), placed, shares).reshape(view.layers, -1)
