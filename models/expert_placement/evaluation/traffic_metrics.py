"""The tokens that a placement sends between GPUs and between nodes.

Most runtimes have two exchanges in each layer, to the experts and back. A *context-coherent*
runtime has one between layers, from expert straight to expert.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Metric
from planner.models.expert_placement.costs.chain import chain_traffic
from planner.models.expert_placement.costs.exchanges import link_traffic
from planner.models.expert_placement.evaluation.time_metrics import port_peaks, time_metrics
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import MAX_ENTRIES, View


def layer_to_layer_metrics(view: View, routing: Routing, placed: IntArray) -> dict[str, Metric]:
    """Return the metrics of layer-to-layer traffic, if the runtime or the objective has any."""
    fields = view.fields
    is_coherent = fields.runtime_model == "context_coherent"
    is_relevant = is_coherent or fields.objective in ("affinity", "max_link")
    is_too_large = view.layers * view.experts**2 > MAX_ENTRIES
    if not is_relevant or not routing.has_transitions or is_too_large:
        return {}

    traffic = chain_traffic(view, routing, placed)  # [L - 1, G, G]
    total = traffic.sum()
    if not total:
        return {}

    link_tokens = traffic.sum(axis=0)
    link_costs = traffic * view.distance
    tokens = total / len(traffic) if routing.trace is None else len(routing.trace)
    metrics: dict[str, Metric] = {
        "affinity": float(link_costs.sum()),
        "max_link": float(link_costs.max(axis=(1, 2)).sum()),
        "hops_per_token": float(link_costs.sum() / tokens),
        "cross_gpu_share": float(link_tokens[~np.eye(view.gpus, dtype=bool)].sum() / total),
        "cross_node_share": float(
            link_tokens[view.node_of_gpu[:, None] != view.node_of_gpu].sum() / total
        ),
    }

    # The objective is reported on its own.
    metrics.pop(fields.objective, None)
    return metrics


def traffic_metrics(view: View, plan: Placement, load: FloatArray) -> dict[str, Metric]:
    """Return the tokens on the links between GPUs, and the time estimates that follow."""
    # All exchanges together would take 95 MB for 58 layers on 320 GPUs, so each is reduced at once.
    link_tokens = np.zeros((view.gpus, view.gpus))
    peaks = []
    for exchange in link_traffic(view, plan.by_gpu(view), plan.shares):
        traffic = np.array(exchange, dtype=float, order="C")
        np.fill_diagonal(traffic, 0)  # Tokens that stay on their GPU are not traffic.
        link_tokens += traffic
        peaks.append(port_peaks(view, traffic))
    if not peaks:
        return {}

    same_node = view.node_of_gpu[:, None] == view.node_of_gpu

    # Of the links that tie up to rounding, name the first.
    is_busiest = link_tokens >= link_tokens.max() * (1 - 1e-9)
    source, target = view.working[np.argwhere(is_busiest)[0]]
    return {
        "intra_node_traffic": float(link_tokens[same_node].sum()),
        "inter_node_traffic": float(link_tokens[~same_node].sum()),
        "busiest_link": f"GPU {source} to GPU {target}" if link_tokens.any() else None,
        "busiest_link_traffic": float(link_tokens.max()),
        **time_metrics(view, plan, peaks, load),
    }
