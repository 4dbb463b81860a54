"""The rows that restate an instance in its answer."""

from collections.abc import Iterator

from planner.models.base.quantities import SIZE
from planner.models.base.readable import Aside, counted, readable
from planner.models.expert_placement.costs.layer_time import missing_fields
from planner.models.expert_placement.input.fields import MOVE_PRICE, Fields
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.view import View

_SPLITS = {
    "even": "replicas share tokens evenly (vLLM; SGLang without DeepEP)",
    "nearest": "tokens go to the nearest replica (SGLang with DeepEP)",
    "by_rank": "each rank uses one fixed replica (vLLM-Ascend)",
    "uneven": "replicas share tokens as the plan chooses",
}
_OBJECTIVES = {
    "step_load": "the fewest tokens on the busiest GPU of each step",
    "load": "the fewest tokens on the busiest GPU, summed over the steps",
    "activated_experts": "the fewest active experts on the busiest GPU, summed over the layers",
    "affinity": "the least traffic from one layer's experts to the next",
    "max_link": "the least traffic on the busiest link after each layer",
    "fan_out": "the fewest destinations per token",
    "distance": "the shortest paths between attention and experts",
}
_RUNTIMES = {
    "dispatch_combine": "a token returns to its GPU after each layer",
    "hierarchical": "a token crosses the network once per node, and returns",
    "context_coherent": "a token stays where its last expert was",
}


def question(instance: ExpertPlacement) -> Iterator[tuple[str, str]]:
    """Yield the model, the GPUs, the routing, the objective and the assumptions."""
    view = instance.view
    shape = f"{counted(view.layers, 'MoE layer')} of {counted(view.experts, 'expert')}"
    yield "model", f"{view.model.name}, {shape}" if view.model.name else shape

    system = f"{counted(view.gpus, 'GPU')} on {counted(view.nodes, 'node')}"
    system += f", each with {counted(view.slots, 'slot')} per layer"
    if instance.limits.memory:
        system += f" and {readable(instance.limits.memory, SIZE)} for experts"
    elif instance.topology.gpu_memory:
        system += f" and {readable(instance.topology.gpu_memory, SIZE)}"
    if view.speed.min() < view.speed.max():
        system += f"; their speeds range from {view.speed.min():g} to {view.speed.max():g}"
    yield "system", system

    yield "routing", _routing(instance, view)
    if view.evaluation is not None:
        yield "", Aside("`workload.held_back: 0` plans on the whole recording.")
    if instance.workload.tokens_per_pass or (instance.balances and instance.has_all_to_all):
        yield "batch", _forward_pass(instance, view)
    yield "objective", f"{_OBJECTIVES[instance.objective]} (`{instance.objective}`)"

    if view.price:
        unit = "experts" if instance.objective == "activated_experts" else "tokens"
        saving = f"each must lower the peak by {view.price:,g} {unit}"
        yield "moves", f"{saving}; `migration.price: 0` makes them free"
    elif instance.limits_moves:
        fewer = f"for fewer, set `migration.relative_price: {MOVE_PRICE}`"
        yield "moves", f"cost nothing within the limit; {fewer}"
    if assumed := list(_assumptions(instance, view)):
        yield "assumed", "; ".join(assumed)


def _routing(fields: Fields, view: View) -> str:
    """Return the size of the recording, and the part that the plan has not seen."""
    parts = [part for part in (view.profile, view.evaluation) if part]
    unit = "step" if view.profile.trace is None else "token"
    count = sum(len(part.records) for part in parts)

    routing = counted(count, f"recorded {unit}")
    if fields.workload.is_synthetic and (spread := fields.workload.synthetic):
        routing = f"{count} synthetic steps, skew {spread.skew:g}, drift {spread.drift:g}"
    if view.evaluation is not None:
        routing += f"; planned without the last {len(view.evaluation.records):,}"
    return routing


def _assumptions(fields: Fields, view: View) -> Iterator[str]:
    if view.has_replicas:
        yield _SPLITS[fields.split]
    if view.expert_bytes:
        yield f"weights of {8 * view.model.bytes_per_weight:g} bits"
    if not (fields.limits.memory or fields.topology.gpu_memory):
        yield "no memory limit"
    if fields.balances and view.profile.trace is not None:
        yield f"{counted(fields.workload.batch_tokens, 'token')} per step"
    if fields.balances:
        yield "the search ignores traffic"
        return

    yield _RUNTIMES[fields.runtime_model]
    topology = fields.topology
    counts_distance = fields.objective != "fan_out" or fields.runtime_model == "hierarchical"
    if counts_distance and topology.distance is None:
        cost = f"a hop costs {topology.intra_node_cost:g}"
        yield f"{cost}, or {topology.inter_node_cost:g} between nodes" if view.nodes > 1 else cost


def _forward_pass(fields: Fields, view: View) -> str:
    """Return the size of a pass, or what an estimate of its time lacks."""
    if (tokens := fields.workload.tokens_per_pass) is None:
        return "for a time per layer, give `workload.tokens_per_pass`"
    size = f"{counted(tokens, 'token')} per forward pass, over all GPUs"
    if missing := missing_fields(view):
        rates = "a `cluster` in place of the GPUs of `topology`"
        needs = dict.fromkeys(rates if "topology" in path else "`model.name`" for path in missing)
        lacking = f"`{missing[0]}`" if len(missing) == 1 else " and ".join(needs)
        return f"{size}; not timed without {lacking}"
    return size if fields.has_all_to_all else f"{size}; only dispatch and combine are timed"
