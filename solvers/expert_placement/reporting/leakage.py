"""A test for data leakage: whether the current placement was fitted on the held-out steps.

A plan inherits most of the current placement. If that was made from the same recording, the last
steps are not held out, and the plan looks better on them than it will be on new traffic.

The test measures how much swaps of two replicas could improve the current placement. Swaps always
find some gain in the sampling noise of a recording, and that gain is about inversely proportional
to the number of steps. So if the placement is independent of the recording, the gain on all steps
is at least about 80 % of that on 80 % of the steps. If it was fitted on all steps, the fit has used
up the gain on exactly these steps, and the gain reappears as soon as some are left out.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.costs.loads import shares_of, slot_loads
from planner.models.expert_placement.input.gpu_arrays import current_placement
from planner.models.expert_placement.view import View

MIN_SHORTFALL = 0.2
"""Mean of (expected - gain) / (expected + gain) above which a placement counts as fitted.

It corresponds to two thirds of the expected gain.
"""
STANDARD_ERRORS = 3.0
"""Standard errors by which the gain must also fall short of the expected one."""
MAX_SLOTS = 256
"""The most slots of a layer between which swaps are tried; larger layers are sampled."""


def is_current_fitted(test_view: View) -> bool:
    """Return whether the current placement fits the recording too well to be independent of it.

    `test_view` has the earlier steps as `profile`, and the held-out ones as `evaluation`.
    """
    earlier, held_out = test_view.profile, test_view.evaluation
    if held_out is None or test_view.current is None or (test_view.current < 0).all():
        return False

    view = _before_changes(test_view)
    assert view.current is not None
    shares = slot_loads(
        np.ones((view.layers, view.experts)), view.current, shares_of(view, view.current)
    )

    # The gains are [layer, steps used, objective, GPU]. Leaving out the first steps, too, guards
    # against a recording whose last steps happen to offset the others.
    kept = earlier.step_count
    gains_by_layer = []
    for layer in range(view.layers):
        steps = np.concatenate([earlier.by_step(layer), held_out.by_step(layer)])
        loads = steps[:, view.current[layer]] * shares[layer]
        parts = (loads, loads[:kept], loads[-kept:])
        gains_by_layer.append([_gains_by_objective(view, part) for part in parts])
    on_all, on_first, on_last = np.moveaxis(np.array(gains_by_layer), 0, 2)

    kept_share = kept / (kept + held_out.step_count)
    return any(
        _falls_short(gain, kept_share * first) and _falls_short(gain, kept_share * last)
        for gain, first, last in zip(on_all, on_first, on_last, strict=True)
    )


def _before_changes(view: View) -> View:
    """Return the view on the GPUs that the current placement uses, including failed ones."""
    topology = view.fields.topology
    placed = current_placement(view.fields, view.model, view.experts, np.arange(topology.gpus))
    assert placed is not None

    used = np.flatnonzero((placed >= 0).any(axis=(0, 2)))
    _, node = np.unique(used // (topology.gpus // topology.nodes), return_inverse=True)
    speed = np.array(topology.speeds or [1.0] * topology.gpus)[used]
    current = placed[:, used]
    return replace(
        view, working=used, node_of_gpu=node, speed=speed, current=current, slots=current.shape[2]
    )


def _gains_by_objective(view: View, loads: FloatArray) -> list[FloatArray]:
    """Return the gains for the balance of each step, and for that of their total, as in EPLB."""
    return [_swap_gains(view, loads), _swap_gains(view, loads.mean(axis=0, keepdims=True))]


def _swap_gains(view: View, loads: FloatArray) -> FloatArray:
    """Return [G]: the summed gains of each GPU's improving swaps, for slot loads [steps, G, c].

    A gain is the decrease of the sum over GPUs of load^2 / speed, averaged over the steps.
    """
    stride = math.ceil(view.slots_per_layer / MAX_SLOTS)
    gpu = np.repeat(np.arange(view.gpus), view.slots)[::stride]
    slot_load = loads.reshape(len(loads), -1)[:, ::stride]  # [steps, slots]
    speed = view.speed[gpu]
    gpu_time = loads.sum(axis=2)[:, gpu] / speed

    # If a GPU with the load x gives up d = slot_load[a] - slot_load[b], its term decreases by
    # (2 x d - d^2) / speed. The matrices are indexed by [a, b].
    products = slot_load.T @ slot_load
    squared_difference = products.diagonal()[:, None] + products.diagonal() - 2 * products
    weighted = gpu_time.T @ slot_load
    decrease = 2 * (weighted.diagonal()[:, None] - weighted) - squared_difference / speed[:, None]
    gains = np.maximum(decrease + decrease.T, 0) / len(loads)
    gains *= gpu[:, None] != gpu

    # Swaps stay within a node, since a balancer may have had to keep expert groups there.
    if view.nodes < view.gpus:
        gains *= view.node_of_gpu[gpu][:, None] == view.node_of_gpu[gpu]
    return np.asarray(np.bincount(gpu, gains.sum(axis=1), view.gpus), dtype=np.float64)


def _falls_short(gains: FloatArray, expected: FloatArray) -> bool:
    """Return whether the gains [L, G] are far and significantly below the expected ones."""
    # Relative differences lie in [-1, 1], so a few GPUs with large gains cannot decide the test.
    has_gain = gains + expected > 0
    shortfall = (expected - gains)[has_gain] / (expected + gains)[has_gain]
    noise = STANDARD_ERRORS * np.sqrt((shortfall**2).sum())
    return bool(shortfall.sum() > max(noise, MIN_SHORTFALL * shortfall.size))
