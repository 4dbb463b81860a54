"""Roofline time of an MoE layer in one forward pass: weight reads, FLOPs, dispatch and combine.

A placement [L, G, c] holds one of E experts in each of c slots of G GPUs in L layers. Stored
results are verified with the latencies and the random streams here, so these must not change.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import slot_loads
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.input.synthetic import normal, uniform
from planner.models.expert_placement.view import View

LAUNCH_TIME = 22e-6
"""Seconds; fitted together with the efficiencies of `input/expand.py`."""
NODE_LATENCY, NETWORK_LATENCY, LINK_EFFICIENCY = 26e-6, 49e-6, 0.485
"""Seconds, and the share of `gpu_bandwidth`; fitted to DeepEP's low-latency kernels on H100."""
PASSES = 200
"""Forward passes that are sampled in each layer."""
LONG_WINDOW = 1e6
"""Passes that loads stand for if they are frequencies or means, and not counts."""


class LayerTimes(NamedTuple):
    """Mean seconds [L] for which a pass waits for the slowest GPU of each layer."""

    experts: FloatArray
    exchange: FloatArray

    @property
    def mean(self) -> float:
        """Seconds of the average layer."""
        return float((self.experts + self.exchange).mean())


def missing_fields(view: View) -> list[str]:
    """Return the fields that `layer_times` needs and the instance lacks."""
    topology, model = view.fields.topology, view.model
    needed = {
        "workload.tokens_per_pass": view.fields.workload.tokens_per_pass,
        "model.experts_per_token": model.experts_per_token,
        "model.hidden": model.hidden,
        "model.intermediate": model.intermediate,
        "topology.gpu_compute": topology.gpu_compute,
        "topology.gpu_memory_bandwidth": topology.gpu_memory_bandwidth,
        "topology.gpu_bandwidth": topology.gpu_bandwidth or view.gpus == view.nodes,
        "topology.node_bandwidth": topology.node_bandwidth or view.nodes == 1,
    }
    return [path for path, value in needed.items() if not value]


def layer_times(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> LayerTimes:
    """Return the times of a placement whose slots take these `shares`; `None` means equal.

    A pass is a random sample of a step's tokens, so a replica's tokens are binomial. The sample is
    the step itself if that is a single pass, and tends to a Poisson one if it is a long window.
    """
    pass_tokens, shared = view.fields.workload.tokens_per_pass or 0, view.model.shared_experts or 0
    routed = pass_tokens * (view.model.experts_per_token or 0)
    shares = slot_loads(np.ones((view.layers, view.experts)), placed, shares)
    activation_draws = uniform("active", PASSES, *placed.shape[1:])
    token_draws = normal("tokens", PASSES, view.gpus)
    times = LayerTimes(experts=np.zeros(view.layers), exchange=np.zeros(view.layers))
    for layer in np.flatnonzero(routing.loads.any(axis=1)).tolist():
        steps = _sampled_steps(routing.by_step(layer), routed)
        counts = steps[:, placed[layer]]
        chance = np.minimum(routed / steps.sum(axis=1)[:, None, None] * shares[layer], 1)
        active = (activation_draws >= (1 - chance) ** counts).sum(axis=2)
        deviation = np.sqrt((counts * chance * (1 - chance)).sum(axis=2))
        tokens = np.maximum((counts * chance).sum(axis=2) + deviation * token_draws, 0)
        seconds = kernel_time(view, active + shared, tokens + shared * pass_tokens / view.gpus)
        times.experts[layer] = (seconds / view.speed).max(axis=1).mean()
        times.exchange[layer] = exchange_time(view, tokens.max(axis=1).mean())
    return times


def _sampled_steps(steps: FloatArray, routed: int) -> FloatArray:
    """Return [PASSES, E]: the step that each pass is drawn from, with at least `routed` tokens."""
    steps = steps[steps.any(axis=1)]
    if (steps != np.rint(steps)).any():
        steps = steps * (LONG_WINDOW * routed / steps.sum(axis=1).mean())
    steps_per_pass = min(max(round(routed / steps.sum(axis=1).mean()), 1), len(steps))
    steps = np.add.reduceat(steps, np.arange(0, len(steps), steps_per_pass))
    # A step gets passes in proportion to its tokens.
    ends = steps.sum(axis=1).cumsum()
    steps = steps[np.searchsorted(ends, (np.arange(PASSES) + 0.5) / PASSES * ends[-1])]
    return np.asarray(steps * np.maximum(routed / steps.sum(axis=1, keepdims=True), 1))


def kernel_time(view: View, active: FloatArray, tokens: FloatArray) -> FloatArray:
    """Return the seconds in which a GPU runs `tokens` in all through `active` replicas."""
    topology, size = view.fields.topology, view.expert_bytes or 0.0
    read_time = active * size / (topology.gpu_memory_bandwidth or np.inf)
    flops = 2 * tokens * size / view.model.bytes_per_weight
    bits = 4 * round(2 * view.model.bytes_per_weight)  # Scales add a little to quantised weights.
    quantised_rate = {4: topology.gpu_compute_4bit, 8: topology.gpu_compute_8bit}.get(bits)
    arithmetic_time = flops / (quantised_rate or topology.gpu_compute or np.inf)
    # Reads and arithmetic overlap, though not fully where they take about equally long.
    return np.asarray(LAUNCH_TIME + np.hypot(read_time, arithmetic_time))


def exchange_time(view: View, tokens: float) -> float:
    """Return the seconds in which a GPU receives `tokens` evenly from all, and returns them."""
    topology, model = view.fields.topology, view.model
    if view.gpus == 1:
        return 0.0
    size = 2 * tokens * (model.hidden or 0) * model.bytes_per_activation
    remote_share = 1 - 1 / view.nodes
    local_share = 1 / view.nodes - 1 / view.gpus
    if view.fields.runtime_model == "hierarchical":
        # A token crosses the network once for each node that it reaches, and is forwarded there.
        top_k = model.experts_per_token or 1
        remote_share = (view.nodes - 1) * (1 - remote_share**top_k) / top_k
        local_share *= view.nodes
    link_time = size * local_share / (LINK_EFFICIENCY * (topology.gpu_bandwidth or np.inf))
    nic_bandwidth = (topology.node_bandwidth or np.inf) * topology.nodes / topology.gpus
    latency = NODE_LATENCY if view.nodes == 1 else NETWORK_LATENCY
    return latency + max(link_time, size * remote_share / nic_bandwidth)
