"""Balance, traffic, time and memory metrics of a placement, as serving engines define them.

There are L layers and G GPUs with c slots; a placement is [L, G, c], and loads [L, G] are in
tokens.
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


def measure(view: View, plan: Placement, pair: tuple[View, Placement] | None) -> dict[str, Metric]:
    """Return the metrics of a well-formed plan, and the held-out ones of its `held_out_pair`."""
    placed, shares = plan.by_gpu(view), plan.shares
    load = gpu_loads(view, view.profile, placed, shares)
    metrics: dict[str, Metric] = {
        "profile_to_contiguous": _against_contiguous(view, view.profile, plan)[1],
        **_balance_metrics(view, load),
        **_transition_metrics(view, view.profile, placed),
        **_traffic_metrics(view, plan, load),
        **_memory_metrics(view, placed),
    }
    if metrics["redundant_experts"]:
        nearest = peak_to_average(view, _nearest_loads(view, placed))
        metrics["peak_to_average_nearest"] = float(nearest.mean())
        if view.fields.split != "nearest":
            in_sglang = Nearest(ranks=view.gpus, node=view.node).shares(placed)
            metrics["peak_to_average_sglang"] = balance_with(view, view.profile, placed, in_sglang)
    elif view.profile.trace is not None:
        gpu_of, tokens = expert_gpus(placed, view.experts), len(view.profile.trace)
        for name, part in (("gpus_per_token", gpu_of), ("nodes_per_token", view.node[gpu_of])):
            metrics[name] = float(fan_out(view.profile, part).mean() / tokens)
    if view.profile.step_count > 1 and (view.fields.balances or not view.fills_slots):
        metrics["step_balance"] = step_balance(view, placed, shares_of(view, placed, shares))
    if pair is None:
        return metrics
    scored_view, scored_plan = pair
    if (held_out := scored_view.evaluation) is not None:
        placed, shares = scored_plan.by_gpu(view), scored_plan.shares
        cost, ratio = _against_contiguous(view, held_out, scored_plan)
        metrics |= {"evaluation_objective": cost, "evaluation_to_contiguous": ratio}
        load = gpu_loads(view, held_out, placed, shares)
        metrics["evaluation_peak_to_average"] = float(peak_to_average(view, load).mean())
        if view.fields.objective in ("load", "step_load"):
            peak = step_loads(view, held_out, placed, shares_of(view, placed, shares))
            ratios = peak_to_average(view, load, peak)
            metrics["evaluation_step_peak_to_average"] = float(ratios.mean())
        if chain := _transition_metrics(view, held_out, placed):
            metrics["evaluation_hops_per_token"] = chain["hops_per_token"]
    return metrics


def peak_to_average(view: View, load: FloatArray, peak: FloatArray | None = None) -> FloatArray:
    """Return max / mean [L] of `load` [L, G], allowing for speeds; `peak` overrides the max."""
    peak = (load / view.speed).max(axis=1) if peak is None else peak
    mean = load.sum(axis=1) / view.speed.sum()
    return np.asarray(np.divide(peak, mean, out=np.ones_like(peak), where=mean > 0))


def step_balance(view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return the sum of max over the sum of mean load, over the profile's steps and layers."""
    peak = step_loads(view, view.profile, placed, shares).sum()
    return float(peak * view.speed.sum() / view.profile.loads.sum()) if peak else 1.0


def balance_with(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> float:
    """Return the mean `peak_to_average` of the layers with these `shares`; `None` means equal."""
    load = slot_loads(routing.loads, placed, shares).sum(axis=2)
    return float(peak_to_average(view, load).mean())


def resident(view: View, placed: IntArray) -> IntArray:
    """Return [G]: the slots that take memory; empty ones do too, except under `distance`."""
    return np.asarray(((placed >= 0) | (view.fields.objective != "distance")).sum(-3).sum(-1))


def _against_contiguous(
    view: View, routing: Routing, plan: Placement
) -> tuple[float, float | None]:
    """Return the plan's cost, and its ratio to that of the contiguous placement."""
    cost = float(layer_costs(view, routing, plan.by_gpu(view), plan.shares).sum())
    reference = float(layer_costs(view, routing, contiguous(view)).sum())
    return cost, cost / reference if reference else None


def _balance_metrics(view: View, load: FloatArray) -> dict[str, Metric]:
    peak, ratio = (load / view.speed).max(axis=1), peak_to_average(view, load)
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


def _nearest_loads(view: View, placed: IntArray) -> FloatArray:
    """Return [L, G]: what `dispatch` gives for equal demands, slot by slot."""
    layer, node = np.arange(view.layers)[:, None, None], view.node[:, None]
    gpu, size = np.arange(view.gpus)[:, None], np.bincount(view.node)[node]

    def summed(place: IntArray, amounts: FloatArray) -> FloatArray:
        """Return, for each slot, the sum over its expert's replicas in the same `place`."""
        cells = (layer * (place.max() + 1) + place) * (view.experts + 1) + placed + 1
        return np.asarray(np.bincount(cells.ravel(), amounts.ravel())[cells], dtype=np.float64)

    ones, anywhere = np.ones(placed.shape), np.zeros_like(gpu)
    own, in_node = 1 / summed(gpu, ones), summed(node, ones)
    near = (size - summed(node, own)) / in_node
    far = (view.gpus - summed(anywhere, size / in_node)) / summed(anywhere, ones)
    return np.asarray(slot_loads(view.profile.loads, placed, own + near + far).sum(axis=2))


def _transition_metrics(view: View, routing: Routing, placed: IntArray) -> dict[str, Metric]:
    """Return the metrics of layer-to-layer traffic, if the runtime or the objective has any."""
    fields = view.fields
    applies = fields.runtime_model == "context_coherent"
    applies |= fields.objective in ("affinity", "max_link")
    if not (applies and routing.has_transitions) or view.layers * view.experts**2 > MAX_ENTRIES:
        return {}
    traffic = chain_traffic(view, routing, placed)
    links, total, weighted = traffic.sum(axis=0), traffic.sum(), traffic * view.distance
    if not total:
        return {}
    tokens = total / len(traffic) if routing.trace is None else len(routing.trace)
    metrics: dict[str, Metric] = {
        "affinity": float(weighted.sum()),
        "max_link": float(weighted.max(axis=(1, 2)).sum()),
        "hops_per_token": float(weighted.sum() / tokens),
        "cross_gpu_share": float(links[~np.eye(view.gpus, dtype=bool)].sum() / total),
        "cross_node_share": float(links[view.node[:, None] != view.node].sum() / total),
    }
    metrics.pop(fields.objective, None)
    return metrics


def _traffic_metrics(view: View, plan: Placement, load: FloatArray) -> dict[str, Metric]:
    exchanges = list(link_traffic(view, plan.by_gpu(view), plan.shares))
    if not exchanges:
        return {}
    traffic = np.array(exchanges) * ~np.eye(view.gpus, dtype=bool)
    links, is_near = traffic.sum(axis=0), view.node[:, None] == view.node
    source, target = view.working[np.argwhere(links >= links.max() * (1 - 1e-9))[0]]
    return {
        "intra_node_traffic": float(links[is_near].sum()),
        "inter_node_traffic": float(links[~is_near].sum()),
        "busiest_link": f"GPU {source} to GPU {target}" if links.any() else None,
        "busiest_link_traffic": float(links.max()),
        **_time_metrics(view, plan, traffic, load),
    }


def _time_metrics(
    view: View, plan: Placement, traffic: FloatArray, load: FloatArray
) -> dict[str, Metric]:
    """Return time estimates in seconds, from `traffic` [exchanges, G, G] and `load` [L, G]."""
    topology, work, model = view.fields.topology, view.fields.workload, view.model
    times: dict[str, FloatArray] = {}
    per_pass: dict[str, Metric] = {}
    if work.tokens_per_pass and not missing_fields(view):
        placed, trace = plan.by_gpu(view), view.profile.trace
        layers = layer_times(view, view.profile, placed, shares_of(view, placed, plan.shares))
        tokens = load.sum(axis=1) / (model.experts_per_token or 1) if trace is None else len(trace)
        times["compute_time"] = layers.experts * tokens / work.tokens_per_pass
        per_pass["layer_compute_time"] = float(layers.experts.mean())
        if view.fields.has_all_to_all:
            per_pass["layer_time"] = layers.mean
    elif not work.timed_by_pass and topology.gpu_compute and model.hidden and model.intermediate:
        shared = load.mean(axis=1) * (model.shared_experts or 0) / (model.experts_per_token or 1)
        # An expert has three weight matrices, and a token costs two FLOP per weight.
        per_token = 6 * model.hidden * model.intermediate / topology.gpu_compute
        times["compute_time"] = per_token * ((load + shared[:, None]) / view.speed).max(axis=1)
    if model.hidden and topology.gpu_bandwidth and (topology.node_bandwidth or view.nodes == 1):
        is_near, member = view.node[:, None] == view.node, np.eye(view.nodes)[view.node]
        ports = _busiest_port(traffic * is_near) / topology.gpu_bandwidth
        if topology.node_bandwidth:
            between = member.T @ (traffic * ~is_near) @ member
            ports += _busiest_port(between) / topology.node_bandwidth
        # There is one exchange between layers, or a dispatch and a combine in each.
        is_chain = len(ports) < view.layers
        by_layer = np.append(0.0, ports) if is_chain else ports.reshape(-1, 2).sum(axis=1)
        times["transfer_time"] = by_layer * model.hidden * model.bytes_per_activation
    if len(times) == 2:
        times["time_proxy"] = times["compute_time"] + times["transfer_time"]
        times["time_proxy_worst"] = times["time_proxy"].max(keepdims=True)
    return per_pass | {name: float(seconds.sum()) for name, seconds in times.items()}


def _busiest_port(traffic: FloatArray) -> FloatArray:
    return np.asarray(np.maximum(traffic.sum(axis=1), traffic.sum(axis=2)).max(axis=1))


def _memory_metrics(view: View, placed: IntArray) -> dict[str, Metric]:
    topology, size = view.fields.topology, view.expert_bytes
    held = int(resident(view, placed).max())
    metrics: dict[str, Metric] = {
        "redundant_experts": int((placed >= 0).sum(axis=(1, 2)).max()) - view.experts,
        "experts_per_gpu": held,
    }
    if size:
        metrics["memory_per_gpu"] = held * size
    if size and view.fills_slots:
        replicas = int((placed >= 0).sum()) - view.layers * view.experts
        metrics["replica_memory"] = replicas * size / view.gpus
    if view.current is not None:
        received = moves(view, placed)
        move_count = int(received.sum())
        metrics |= {"moves": move_count, "moves_per_gpu": int(received.max())}
        rates = [topology.gpu_bandwidth, topology.node_bandwidth if view.nodes > 1 else None]
        if size:
            metrics["migration_size"] = move_count * size
        if size and any(rates):
            metrics["migration_time"] = move_count * size / min(rate for rate in rates if rate)
            sharers = (1, topology.gpus // topology.nodes)
            slowest = min(rate / gpus for rate, gpus in zip(rates, sharers, strict=True) if rate)
            metrics["migration_pause"] = int(received.max(axis=1).sum()) * size / slowest
    return metrics
