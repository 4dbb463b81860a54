"""The memory that a placement's experts take, and the cost of copying them to their GPUs."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Metric
from planner.models.expert_placement.costs.memory import catalog_model
from planner.models.expert_placement.costs.objectives import moves
from planner.models.expert_placement.costs.sglang_memory import Server
from planner.models.expert_placement.costs.sglang_settings import server_of
from planner.models.expert_placement.view import View


def resident_slots(view: View, placed: IntArray) -> IntArray:
    """Count [G] the slots of all layers that take memory.

    An empty slot counts too, except under the objective `distance`.
    """
    takes_memory = (placed >= 0) | (view.fields.objective != "distance")
    return np.asarray(takes_memory.sum(axis=-3).sum(axis=-1))


def memory_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    """Return the experts and bytes per GPU, and the cost of leaving a current placement."""
    expert_bytes = view.expert_bytes
    experts_per_gpu = int(resident_slots(view, placed).max())
    metrics: dict[str, Metric] = {
        "redundant_experts": int((placed >= 0).sum(axis=(1, 2)).max()) - view.experts,
        "experts_per_gpu": experts_per_gpu,
    }

    if expert_bytes:
        metrics["memory_per_gpu"] = experts_per_gpu * expert_bytes
        if view.may_replicate:
            extra_replicas = int((placed >= 0).sum()) - view.layers * view.experts
            metrics["replica_memory"] = extra_replicas * expert_bytes / view.gpus
    metrics |= _server_metrics(server_of(view, metrics.get("memory_per_gpu")))

    if view.current is not None:
        metrics |= _migration_metrics(view, placed)
    return metrics


def _server_metrics(server: Server) -> dict[str, Metric]:
    """Return the weights and the capacity of the KV cache, each `None` if it is unknown."""
    view = server.view
    tokens_per_replica = None
    if server.token_bytes and view.expert_bytes:
        # A replica is on one GPU, but a cache is spread over the GPUs of its attention rank.
        replica_bytes = view.layers * view.expert_bytes
        tokens_per_replica = replica_bytes / (server.token_bytes * server.tensor_parallel)

    return {
        "weights_per_gpu": server.weights if catalog_model(view) else None,
        "cache_tokens": server.cache_tokens,
        "cache_requests": server.cache_requests,
        "cache_tokens_per_replica": tokens_per_replica,
    }


def _migration_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    """Return the number, bytes and seconds of the moves, which copy experts to new GPUs."""
    topology = view.fields.topology
    received = moves(view, placed)  # [L, G]
    move_count = int(received.sum())
    metrics: dict[str, Metric] = {"moves": move_count, "moves_per_gpu": int(received.max())}

    expert_bytes = view.expert_bytes
    if not expert_bytes:
        return metrics
    metrics["migration_size"] = move_count * expert_bytes

    # A copy runs at the rate of the slowest link. If all GPUs copy at once, those of a node share
    # its network bandwidth.
    link_rates = []
    rates_per_gpu = []
    if topology.gpu_bandwidth:
        link_rates.append(topology.gpu_bandwidth)
        rates_per_gpu.append(topology.gpu_bandwidth)
    if view.nodes > 1 and topology.node_bandwidth:
        link_rates.append(topology.node_bandwidth)
        rates_per_gpu.append(topology.node_bandwidth / (topology.gpus // topology.nodes))

    # `migration_time` makes one move at a time. In `migration_pause`, all GPUs copy at once, so
    # each layer takes as long as its busiest GPU.
    if link_rates:
        metrics["migration_time"] = move_count * expert_bytes / min(link_rates)
        sequential_moves = int(received.max(axis=1).sum())
        metrics["migration_pause"] = sequential_moves * expert_bytes / min(rates_per_gpu)
    return metrics
