"""Lower bounds on the time per layer and on the max/mean load of any placement.

The certificate of a result bounds the objective on the steps from which the plan was made. An
answer compares plans on held-out steps, and by their time. The functions here bound those two
figures, for any given steps. They hold even for a placement that knows these steps in advance.

Both rest on the counting bound of `peaks/`, applied to the experts' mean loads. A placement is
the same in all steps, so the mean of its peak loads is at least the peak of its mean loads.
"""

import numpy as np

from planner.models.expert_placement.costs.layer_time import (
    chance_idle,
    chance_in_pass,
    exchange_time,
    is_timed_by_node,
    kernel_time,
    routed_tokens_per_pass,
    sampled_steps,
)
from planner.models.expert_placement.costs.loads import max_to_mean
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.proofs.peaks.layers import bounds_for_weights
from planner.models.expert_placement.proofs.reach_bound import min_peak_reach
from planner.models.expert_placement.view import View


def min_max_to_mean(view: View, routing: Routing) -> float:
    """Return a lower bound on the peak over the mean load, both summed over layers and steps."""
    peak_load = bounds_for_weights(view, routing.loads).sum()
    return max_to_mean(view, routing, peak_load)


def min_layer_time(view: View, routing: Routing) -> float:
    """Return a lower bound on the expected seconds of the average layer in `layer_times`.

    `kernel_time` is convex, so a GPU's mean time is at least the time of its mean work. A pass
    waits for its slowest GPU, which gives two bounds: the time of the mean work of all GPUs, and
    that of the tokens on the busiest GPU.
    """
    pass_tokens = view.fields.workload.tokens_per_pass or 0
    routed_per_pass = routed_tokens_per_pass(view)

    # The expected tokens [layers, E] and active experts [layers] of a pass. Replicas cannot lower
    # the active count: if an expert gets a token, then one of its replicas is active.
    used_layers = np.flatnonzero(routing.loads.any(axis=1))
    tokens = np.zeros((view.layers, view.experts))
    active = np.zeros(view.layers)
    reach: dict[int, float] = {}
    for layer in used_layers.tolist():
        steps, step_of_pass = sampled_steps(view, routing.by_step(layer))
        chance = np.minimum(chance_in_pass(steps, routed_per_pass), 1)[:, None]
        tokens[layer] = (steps * chance)[step_of_pass].mean(axis=0)
        active[layer] = (1 - chance_idle(steps, chance)).sum(axis=1)[step_of_pass].mean()
        if is_timed_by_node(view):
            reach[layer] = min_peak_reach(view, routing, steps)[step_of_pass].mean()

    # The mean work of a GPU, which includes the shared experts on its own tokens.
    shared_experts = view.model.shared_experts or 0
    mean_active = active / view.gpus + shared_experts
    mean_tokens = (tokens.sum(axis=1) + shared_experts * pass_tokens) / view.gpus
    balanced_time = kernel_time(view, mean_active, mean_tokens) / view.speed.mean()

    # The peak is tokens over speed. The busiest GPU takes least time if it is the fastest one, and
    # has fewest tokens if it is the slowest. How many experts it reads is unknown.
    peak = bounds_for_weights(view, tokens)
    top_speed = view.speed.max()
    busiest_time = kernel_time(view, np.zeros_like(peak), peak * top_speed) / top_speed
    most_received = np.maximum(peak * view.speed.min(), routed_per_pass / view.gpus)

    # A layer without tokens takes no time.
    expert_seconds = np.maximum(balanced_time, busiest_time)[used_layers].sum()
    exchange_seconds = sum(
        exchange_time(view, most_received[layer], reach.get(layer))
        for layer in used_layers.tolist()
    )
    return float(expert_seconds + exchange_seconds) / view.layers
