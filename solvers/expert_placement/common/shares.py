"""Linear program that divides each expert's tokens among its replicas, as in DeepSeek's LPLB.

The placement [L, G, c] is given: it holds an expert in each of c slots of G GPUs in L layers. The
variables are the share s[i] of its expert's tokens that each slot i takes, and the peak z[t, l] of
each layer l in each step t. With w[t, i] for the tokens of the slot's expert in step t:

    minimise    the sum of all z[t, l]
    subject to  sum of s[i] over the slots of an expert in a layer = 1
                sum of w[t, i] s[i] over the slots of a GPU in layer l <= speed x z[t, l]
                s, z >= 0
"""

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.objectives import layer_costs
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp

TERMS = 200_000
"""Limit on slots times steps, above which consecutive steps are merged."""


def best_shares(view: View, placed: IntArray, run: Run) -> FloatArray | None:
    """Return the slots' shares [L, G c] that minimise the peaks; `None` on a timeout."""
    weights = view.profile.weights  # [L, E]: each expert's load over all steps.
    slot_count = placed.size

    # The tokens [steps, L, E] are scaled so that an expert has about 1 in an average step.
    steps = step_weights(view, max(TERMS // slot_count, 1))
    scaled_steps = len(steps) * steps / np.maximum(weights.mean(axis=1, keepdims=True), 1e-300)
    peak_count = len(steps) * view.layers

    # Slots, GPUs and experts are numbered consecutively over all layers.
    slot = np.arange(slot_count)
    gpu_of_slot = slot // view.slots
    layer_of_slot = slot // view.slots_per_layer
    expert_of_slot = layer_of_slot * view.experts + placed.ravel()

    # The columns are s and then z. There is a row for each expert, then for each step and GPU.
    share_sums = sparse.coo_array((np.ones(slot_count), (expert_of_slot, slot)))
    load_blocks = []
    for step in scaled_steps:
        load_blocks.append(sparse.coo_array((step.ravel()[expert_of_slot], (gpu_of_slot, slot))))
    gpu_loads = sparse.vstack(load_blocks)
    # The column of z[t, l] has minus the relative speed of each GPU in the G rows of (t, l).
    gpu_peaks = sparse.kron(sparse.eye_array(peak_count), -view.speed[:, None] / view.speed.mean())
    row_counts = [weights.size, gpu_loads.shape[0]]

    outcome = solve_lp(
        cost=np.repeat([0.0, 1.0], [slot_count, peak_count]),
        matrix=sparse.block_array([[share_sums, None], [gpu_loads, gpu_peaks]], format="csc"),
        row_lower=np.repeat([1.0, -np.inf], row_counts),
        row_upper=np.repeat([1.0, 0.0], row_counts),
        col_lower=np.zeros(slot_count + peak_count),
        col_upper=np.full(slot_count + peak_count, np.inf),
        run=run,
    )
    if outcome.values is None:
        return None
    shares = np.maximum(outcome.values[:slot_count], 0.0).reshape(placed.shape)

    # Shares that fit merged steps can be worse than equal shares on the single steps.
    lp_costs = layer_costs(view, view.profile, placed, shares)
    equal_share_costs = layer_costs(view, view.profile, placed, None)
    # Such layers get a weight of 1 in every slot, which the last line turns into equal shares.
    shares[lp_costs > equal_share_costs] = 1.0

    # Splitting one token per expert normalises each expert's shares to a sum of 1.
    return slot_loads(np.ones_like(weights), placed, shares).reshape(view.layers, -1)
