"""Balance, traffic, time and memory metrics of a placement, as serving engines define them.

`measure` collects all metrics; `reporting/metrics.py` describes each one to the user.

A placement [L, G, c] holds an expert id, or -1, in each of c slots of G GPUs in L layers. A slot's
*share* is its fraction of its expert's tokens, and loads [L, G] are in tokens. The *profile* is the
recorded routing that is planned on. The metrics `evaluation_...` use the held-out routing instead.
The *contiguous* placement, with the experts in index order, is the engines' default.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Metric
from planner.models.base.measures import Measure
from planner.models.expert_placement.costs.layer_time import layer_times, missing_fields
from planner.models.expert_placement.costs.objectives import (
    chain_traffic,
    expert_gpus,
    fan_out,
    gpu_loads,
    layer_costs,
    link_traffic,
    moves,
    shares_of,
    slot_loads,
    step_loads,
)
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.replica_rules import Nearest
from planner.models.expert_placement.view import MAX_ENTRIES, View

OBJECTIVES = {
    "load": Measure(
        meaning="Load (tokens / speed) of each layer's busiest GPU, summed, plus the penalty for "
        "moves.",
        label="peak GPU load",
        unit="tokens",
    ),
    "step_load": Measure(
        meaning="Like `load`, with the busiest GPU of every step, summed over the steps.",
        label="peak GPU load by step",
        unit="tokens",
    ),
    "activated_experts": Measure(
        meaning="Like `load`, for the mean number of experts that a GPU runs per step, "
        "assuming one active replica per expert.",
        unit="experts",
    ),
    "affinity": Measure(
        meaning="Tokens that change GPU between layers, times the distance.",
        label="cross-GPU traffic cost",
    ),
    "max_link": Measure(
        meaning="Like `affinity`, for the most expensive GPU pair after each layer.",
        label="busiest-link traffic cost",
    ),
    "fan_out": Measure(
        meaning="GPUs that each token reaches in each layer; with `hierarchical`, "
        "GPUs x `intra_node_cost` + nodes x `inter_node_cost`.",
        label="dispatch fan-out",
    ),
    "distance": Measure(
        meaning="Tokens times the distance from attention to expert and on to the next attention.",
        label="token distance",
    ),
}
"""The objectives, whose units are part of an evaluation."""


def measure(
    view: View, plan: Placement, held_out_pair: tuple[View, Placement] | None
) -> dict[str, Metric]:
    """Return the metrics of a well-formed plan.

    `held_out_pair` is a view with held-out tokens and the plan to score on them, if there is one.
    """
    placed = plan.by_gpu(view)
    load = gpu_loads(view, view.profile, placed, plan.shares)
    _, ratio_to_contiguous = _against_contiguous(view, view.profile, plan)
    metrics: dict[str, Metric] = {
        "profile_to_contiguous": ratio_to_contiguous,
        **_balance_metrics(view, load),
        **_transition_metrics(view, view.profile, placed),
        **_traffic_metrics(view, plan, load),
        **_memory_metrics(view, placed),
    }

    if metrics["redundant_experts"]:
        metrics |= _replica_rule_metrics(view, placed)
    elif view.profile.trace is not None:
        gpu_of = expert_gpus(placed, view.experts)
        tokens = len(view.profile.trace)
        metrics["gpus_per_token"] = float(fan_out(view.profile, gpu_of).mean() / tokens)
        metrics["nodes_per_token"] = float(fan_out(view.profile, view.node[gpu_of]).mean() / tokens)

    if view.profile.step_count > 1 and _has_fixed_shares(view):
        metrics["step_balance"] = step_balance(view, placed, shares_of(view, placed, plan.shares))

    if held_out_pair is not None:
        held_out_view, held_out_plan = held_out_pair
        if held_out_view.evaluation is not None:
            metrics |= _held_out_metrics(view, held_out_view.evaluation, held_out_plan)
    return metrics


def _has_fixed_shares(view: View) -> bool:
    """Return whether each slot takes a known share of its expert's tokens in every step."""
    is_load_objective = view.fields.balances
    if is_load_objective:
        return True

    # Under a traffic objective, the replica that a token uses depends on where it comes from.
    may_have_replicas = view.fills_slots
    return not may_have_replicas


def peak_to_average(view: View, load: FloatArray, peak: FloatArray | None = None) -> FloatArray:
    """Return max / mean [L] of `load` [L, G], allowing for speeds; `peak` overrides the max."""
    if peak is None:
        peak = (load / view.speed).max(axis=1)
    mean = load.sum(axis=1) / view.speed.sum()
    return np.asarray(np.divide(peak, mean, out=np.ones_like(peak), where=mean > 0))


def step_balance(view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return the peak loads over the mean loads, each summed over all recorded steps and layers."""
    peak = step_loads(view, view.profile, placed, shares).sum()
    return float(peak * view.speed.sum() / view.profile.loads.sum()) if peak else 1.0


def balance_with(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> float:
    """Return the mean `peak_to_average` of the layers with these `shares`; `None` means equal."""
    load = slot_loads(routing.loads, placed, shares).sum(axis=2)
    return float(peak_to_average(view, load).mean())


def resident_slots(view: View, placed: IntArray) -> IntArray:
    """Count [G] the slots of all layers that take memory.

    An empty slot counts too, except under the objective `distance`.
    """
    takes_memory = (placed >= 0) | (view.fields.objective != "distance")
    return np.asarray(takes_memory.sum(axis=-3).sum(axis=-1))


def _against_contiguous(
    view: View, routing: Routing, plan: Placement
) -> tuple[float, float | None]:
    """Return the plan's cost, and its ratio to the contiguous placement's, unless that is 0."""
    cost = float(layer_costs(view, routing, plan.by_gpu(view), plan.shares).sum())
    contiguous_cost = float(layer_costs(view, routing, contiguous(view)).sum())
    ratio = cost / contiguous_cost if contiguous_cost else None
    return cost, ratio


def _held_out_metrics(view: View, held_out: Routing, plan: Placement) -> dict[str, Metric]:
    """Return the metrics `evaluation_...` of a plan that was made without the `held_out` tokens."""
    placed = plan.by_gpu(view)
    cost, ratio_to_contiguous = _against_contiguous(view, held_out, plan)
    load = gpu_loads(view, held_out, placed, plan.shares)
    metrics: dict[str, Metric] = {
        "evaluation_objective": cost,
        "evaluation_to_contiguous": ratio_to_contiguous,
        "evaluation_peak_to_average": float(peak_to_average(view, load).mean()),
    }

    if view.fields.objective in ("load", "step_load"):
        peak = step_loads(view, held_out, placed, shares_of(view, placed, plan.shares))
        metrics["evaluation_step_peak_to_average"] = float(peak_to_average(view, load, peak).mean())

    transition_metrics = _transition_metrics(view, held_out, placed)
    if transition_metrics:
        metrics["evaluation_hops_per_token"] = transition_metrics["hops_per_token"]
    return metrics


def _balance_metrics(view: View, load: FloatArray) -> dict[str, Metric]:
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


def _replica_rule_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    """Return the balance that the placement would have in engines that prefer near replicas."""
    ratios = peak_to_average(view, _nearest_loads(view, placed))
    metrics: dict[str, Metric] = {"peak_to_average_nearest": float(ratios.mean())}
    if view.fields.split != "nearest":
        sglang_shares = Nearest(ranks=view.gpus, node=view.node).shares(placed)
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
    # cluster is a single place.
    layer = np.arange(view.layers)[:, None, None]
    gpu = np.arange(view.gpus)[:, None]
    node = view.node[:, None]
    cluster = np.zeros_like(gpu)
    node_size = np.bincount(view.node)[node]

    def sum_within(place: IntArray, amounts: FloatArray) -> FloatArray:
        """Return, for each slot, the sum of `amounts` over its expert's replicas in its `place`."""
        # There is one bin for each layer, place and expert.
        bins = (layer * (place.max() + 1) + place) * (view.experts + 1) + placed + 1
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
    return np.asarray(slot_loads(view.profile.loads, placed, senders).sum(axis=2))


def _transition_metrics(view: View, routing: Routing, placed: IntArray) -> dict[str, Metric]:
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
        "cross_node_share": float(link_tokens[view.node[:, None] != view.node].sum() / total),
    }

    # The objective is reported on its own.
    metrics.pop(fields.objective, None)
    return metrics


def _traffic_metrics(view: View, plan: Placement, load: FloatArray) -> dict[str, Metric]:
    """Return the tokens on the links between GPUs, and the time estimates that follow."""
    exchanges = list(link_traffic(view, plan.by_gpu(view), plan.shares))
    if not exchanges:
        return {}

    # Tokens that stay on their GPU are not traffic.
    traffic = np.where(np.eye(view.gpus, dtype=bool), 0.0, np.array(exchanges))
    link_tokens = traffic.sum(axis=0)
    same_node = view.node[:, None] == view.node

    # Of the links that tie up to rounding, name the first.
    is_busiest = link_tokens >= link_tokens.max() * (1 - 1e-9)
    source, target = view.working[np.argwhere(is_busiest)[0]]
    return {
        "intra_node_traffic": float(link_tokens[same_node].sum()),
        "inter_node_traffic": float(link_tokens[~same_node].sum()),
        "busiest_link": f"GPU {source} to GPU {target}" if link_tokens.any() else None,
        "busiest_link_traffic": float(link_tokens.max()),
        **_time_metrics(view, plan, traffic, load),
    }


def _time_metrics(
    view: View, plan: Placement, traffic: FloatArray, load: FloatArray
) -> dict[str, Metric]:
    """Return time estimates in seconds, from `traffic` [exchanges, G, G] and `load` [L, G].

    The metrics `layer_...` are for one layer in one forward pass. The others cover the whole
    profile. A metric is left out if the instance lacks a size or a rate that it needs.
    """
    metrics: dict[str, Metric] = {}
    compute_times = None

    tokens_per_pass = view.fields.workload.tokens_per_pass
    if tokens_per_pass and not missing_fields(view):
        # Time one forward pass by a roofline model, and scale it up to all tokens of the profile.
        placed = plan.by_gpu(view)
        pass_times = layer_times(view, view.profile, placed, shares_of(view, placed, plan.shares))
        metrics["layer_compute_time"] = float(pass_times.experts.mean())
        if view.fields.has_all_to_all:
            metrics["layer_time"] = pass_times.mean
        compute_times = pass_times.experts * _profile_tokens(view, load) / tokens_per_pass
    elif _is_timed_by_flops(view):
        compute_times = _arithmetic_times(view, load)

    transfer_times = _transfer_times(view, traffic)
    if compute_times is not None:
        metrics["compute_time"] = float(compute_times.sum())
    if transfer_times is not None:
        metrics["transfer_time"] = float(transfer_times.sum())
    if compute_times is not None and transfer_times is not None:
        total_times = compute_times + transfer_times
        metrics["time_proxy"] = float(total_times.sum())
        metrics["time_proxy_worst"] = float(total_times.max())
    return metrics


def _profile_tokens(view: View, load: FloatArray) -> FloatArray | int:
    """Return the number of tokens in the profile; without a trace, for each layer [L]."""
    if view.profile.trace is not None:
        return len(view.profile.trace)

    # The loads count a token once for each of its experts.
    return np.asarray(load.sum(axis=1) / (view.model.experts_per_token or 1))


def _is_timed_by_flops(view: View) -> bool:
    """Return whether compute times are to be estimated from FLOPs alone.

    This reproduces older stored results, which lack the flag `timed_by_pass`.
    """
    model = view.model
    has_flop_count = view.fields.topology.gpu_compute and model.hidden and model.intermediate
    return bool(has_flop_count) and not view.fields.workload.timed_by_pass


def _arithmetic_times(view: View, load: FloatArray) -> FloatArray:
    """Return the seconds [L] of each layer's slowest GPU, counting FLOPs but no weight reads."""
    model = view.model
    gpu_compute = view.fields.topology.gpu_compute
    assert gpu_compute is not None
    assert model.hidden is not None
    assert model.intermediate is not None

    # An expert has three weight matrices, and a token costs two FLOP per weight.
    seconds_per_token = 6 * model.hidden * model.intermediate / gpu_compute

    # Each GPU also runs the shared experts on its own tokens. It has 1 / G of the tokens, which is
    # the mean load divided by the routed experts per token.
    shared_load = load.mean(axis=1) * (model.shared_experts or 0) / (model.experts_per_token or 1)
    return np.asarray(seconds_per_token * ((load + shared_load[:, None]) / view.speed).max(axis=1))


def _transfer_times(view: View, traffic: FloatArray) -> FloatArray | None:
    """Return the seconds [L] of each layer's exchanges; `None` without the sizes and bandwidths."""
    topology = view.fields.topology
    model = view.model
    if not model.hidden or not topology.gpu_bandwidth:
        return None
    if view.nodes > 1 and not topology.node_bandwidth:
        return None

    # An exchange takes the time of the busiest GPU within a node, plus that of the busiest node.
    # The times are for tokens of one byte, and are scaled at the end.
    same_node = view.node[:, None] == view.node
    exchange_times = _busiest_port(np.where(same_node, traffic, 0.0)) / topology.gpu_bandwidth
    if topology.node_bandwidth:
        is_in_node = np.eye(view.nodes)[view.node]  # [G, nodes]
        node_traffic = is_in_node.T @ np.where(same_node, 0.0, traffic) @ is_in_node
        exchange_times += _busiest_port(node_traffic) / topology.node_bandwidth

    if len(exchange_times) < view.layers:
        # There is one exchange before each layer but the first.
        times = np.append(0.0, exchange_times)
    else:
        # Each layer has a dispatch and a combine.
        times = exchange_times.reshape(-1, 2).sum(axis=1)
    return np.asarray(times * model.hidden * model.bytes_per_activation)


def _busiest_port(traffic: FloatArray) -> FloatArray:
    """Return, for each exchange, the most tokens that one GPU or node sends or receives."""
    return np.asarray(np.maximum(traffic.sum(axis=1), traffic.sum(axis=2)).max(axis=1))


def _memory_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    """Return the experts and bytes per GPU, and the cost of leaving a current placement."""
    expert_bytes = view.expert_bytes
    experts_per_gpu = int(resident_slots(view, placed).max())
    metrics: dict[str, Metric] = {
        "redundant_experts": int((placed >= 0).sum(axis=(1, 2)).max()) - view.experts,
        "experts_per_gpu": experts_per_gpu,
    }

    if expert_bytes:
        metrics["memory_per_gpu"] = experts_per_gpu * expert_bytes
        if view.fills_slots:
            extra_replicas = int((placed >= 0).sum()) - view.layers * view.experts
            metrics["replica_memory"] = extra_replicas * expert_bytes / view.gpus

    if view.current is not None:
        metrics |= _migration_metrics(view, placed)
    return metrics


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
