"""Load balance of a placement: the busiest GPU's load over the mean, as serving engines log it.

Loads [L, G] are in tokens. A GPU's load is divided by its relative speed, `view.speed` [G], before
peaks are taken.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Metric
from planner.models.expert_placement.costs.loads import slot_loads, step_loads
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.replica_rules import Nearest
from planner.models.expert_placement.view import View


def peak_to_average(view: View, load: FloatArray, peak: FloatArray | None = None) -> FloatArray:
    """Return max / mean [L] of `load` [L, G], allowing for speeds; `peak` overrides the max."""
    if peak is None:
        peak = (load / view.speed).max(axis=1)
    mean = load.sum(axis=1) / view.speed.sum()
    ratio_if_idle = np.ones_like(peak)
    return np.asarray(np.divide(peak, mean, out=ratio_if_idle, where=mean > 0))


def step_balance(view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return the peak loads over the mean loads, each summed over all recorded steps and layers."""
    # `step_loads` gives each layer's peak loads, summed over the steps.
    peak = step_loads(view, view.profile, placed, shares).sum()
    return float(peak * view.speed.sum() / view.profile.loads.sum()) if peak else 1.0


def balance_with(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> float:
    """Return the mean `peak_to_average` of the layers with these `shares`; `None` means equal."""
    load = slot_loads(routing.loads, placed, shares).sum(axis=2)
    return float(peak_to_average(view, load).mean())


def balance_metrics(view: View, load: FloatArray) -> dict[str, Metric]:
    """Return the balance of `load` [L, G], also in the form in which each engine logs it."""
    peak = (load / view.speed).max(axis=1)
    ratio = peak_to_average(view, load)
    weighted = float(peak.sum() * view.speed.sum() / load.sum()) if load.any() else 1.0
    return {
        "peak_load": peak.tolist(),
        "peak_to_average": float(ratio.mean()),
        "peak_to_average_by_layer": ratio.tolist(),
        "peak_to_average_worst": float(ratio.max()),
        "peak_to_average_weighted": weighted,
        "balancedness_vllm": 1 / weighted,
        "balancedness_sglang": float((1 / ratio).mean()),
        # A difference of nearly equal numbers: its last digits differ between machines.
        "imbalance_ratio_trtllm": round(float(ratio.mean()) - 1, 9),
    }


def replica_rule_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    """Return the balance that the placement would have in engines that prefer near replicas."""
    ratios = peak_to_average(view, _nearest_loads(view, placed))
    metrics: dict[str, Metric] = {"peak_to_average_nearest": float(ratios.mean())}

    # `split` says how the instance divides tokens among replicas. If it is not SGLang's own rule,
    # `Nearest`, also report the balance under that rule.
    if view.fields.split != "nearest":
        sglang_shares = Nearest(ranks=view.gpus, node_of_gpu=view.node_of_gpu).shares(placed)
        metrics["peak_to_average_sglang"] = balance_with(view, view.profile, placed, sglang_shares)
    return metrics


def _nearest_loads(view: View, placed: IntArray) -> FloatArray:
    """Return the loads [L, G] if every GPU spreads its tokens evenly over the nearest replicas.

    Those are the replicas on the GPU itself, else those in its node, else all. All GPUs send
    equally many tokens, so a replica's load is proportional to its number of *senders*, where a GPU
    that uses r replicas counts 1 / r for each.

    Take three nodes of two GPUs, and an expert with one replica in each of two nodes. Each replica
    has 3 senders: its own GPU, the other GPU of its node, and half of each GPU of the third node.
    """
    # `gpu`, `node` and `cluster`, each [G, 1], number the place of a GPU at three levels. The whole
    # cluster is a single place. These and `layer` [L, 1, 1] broadcast against `placed` [L, G, c].
    layer = np.arange(view.layers)[:, None, None]
    gpu = np.arange(view.gpus)[:, None]
    node = view.node_of_gpu[:, None]
    cluster = np.zeros_like(gpu)
    node_size = np.bincount(view.node_of_gpu)[node]

    def sum_within(place: IntArray, amounts: FloatArray) -> FloatArray:
        """Return, for each slot, the sum of `amounts` over its expert's replicas in its `place`."""
        # Each place in each layer has a row of E + 1 bins, of which the first takes empty slots.
        row = layer * (place.max() + 1) + place
        bins = row * (view.experts + 1) + placed + 1
        return np.asarray(np.bincount(bins.ravel(), amounts.ravel())[bins], dtype=np.float64)

    # The replicas of each slot's expert, at the three levels. All arrays are now [L, G, c].
    ones = np.ones(placed.shape)
    gpu_replicas = sum_within(gpu, ones)
    node_replicas = sum_within(node, ones)
    all_replicas = sum_within(cluster, ones)

    # Dividing by the replicas in a GPU or node counts it once, however many replicas it has.
    gpus_with_replica = sum_within(node, 1 / gpu_replicas)
    gpus_in_nodes_with_replica = sum_within(cluster, node_size / node_replicas)

    from_own_gpu = 1 / gpu_replicas
    from_own_node = (node_size - gpus_with_replica) / node_replicas
    from_other_nodes = (view.gpus - gpus_in_nodes_with_replica) / all_replicas
    senders = from_own_gpu + from_own_node + from_other_nodes

    # `slot_loads` divides each expert's tokens among its slots in proportion to `senders`.
    return np.asarray(slot_loads(view.profile.loads, placed, senders).sum(axis=2))
