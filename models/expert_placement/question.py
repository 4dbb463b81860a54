"""The rows that restate an instance in its answer, and the fields that its objective ignores."""

from collections.abc import Iterator

from planner.models.base.quantities import SIZE
from planner.models.base.readable import counted, readable
from planner.models.expert_placement.fields import MOVE_PRICE, Fields
from planner.models.expert_placement.layer_time import missing_fields
from planner.models.expert_placement.view import View

_SPLITS = {
    "even": "share tokens evenly, as in vLLM, or SGLang without DeepEP",
    "nearest": "serve the nearest ranks, as in SGLang with DeepEP",
    "by_rank": "are selected by rank, as in vLLM-Ascend",
    "uneven": "share tokens as the plan chooses",
}
_PEAKS = {
    "step_load": "the busiest GPU's tokens in every step; traffic does not count",
    "load": "the busiest GPU's total tokens; traffic does not count",
}


def question(fields: Fields, view: View) -> Iterator[tuple[str, str]]:
    """Yield the model, the GPUs, the routing, the objective and the replica rule."""
    shape = f"{counted(view.layers, 'MoE layer')} of {counted(view.experts, 'expert')}"
    yield "model", f"{view.model.name}, {shape}" if view.model.name else shape
    limit = "memory not limited (default)"
    if fields.limits.memory:
        limit = f"{readable(fields.limits.memory, SIZE)} for experts"
    elif fields.topology.gpu_memory:
        limit = f"{readable(fields.topology.gpu_memory, SIZE)} per GPU"
    gpus = f"{counted(view.gpus, 'GPU')} on {counted(view.nodes, 'node')}"
    yield "system", f"{gpus}, {counted(view.slots, 'slot')} per GPU and layer, {limit}"
    steps = sum(part.step_count for part in (view.profile, view.evaluation) if part)
    routing = counted(steps, "recorded step")
    if fields.workload.is_synthetic and (spread := fields.workload.synthetic):
        routing = f"{steps} synthetic steps, skew {spread.skew:g}, drift {spread.drift:g}"
    elif view.profile.trace is not None:
        batch = f" of {counted(fields.workload.batch_tokens, 'token')}"
        routing += fields._marked(batch, "workload.batch_tokens")
    yield "routing", routing
    if fields.workload.tokens_per_pass or (fields.balances and fields.has_all_to_all):
        yield "pass", _forward_pass(fields, view)
    meaning = _PEAKS.get(fields.objective, f"in a `{fields.runtime_model}` runtime")
    yield "objective", f"{fields._marked(f'`{fields.objective}`', 'objective')}, {meaning}"
    if view.has_replicas:
        yield "replicas", fields._marked(_SPLITS[fields.split], "split")
    if view.price:
        unit = "experts" if fields.objective == "activated_experts" else "tokens"
        yield "moves", f"each costs {view.price:,g} {unit}; `migration.price: 0` makes them free"
    elif fields.limits_moves:
        yield "moves", f"free up to the limit; `migration.relative_price: {MOVE_PRICE}` saves some"


def _forward_pass(fields: Fields, view: View) -> str:
    """Return the size of a pass, or what an estimate of its time lacks."""
    if (tokens := fields.workload.tokens_per_pass) is None:
        return "not timed without `workload.tokens_per_pass`"
    size = f"{counted(tokens, 'token')} over all GPUs"
    if missing := missing_fields(view):
        rates = "a `cluster` in place of the GPUs of `topology`"
        needs = dict.fromkeys(rates if "topology" in path else "`model.name`" for path in missing)
        lacking = f"`{missing[0]}`" if len(missing) == 1 else " and ".join(needs)
        return f"{size}; not timed without {lacking}"
    return size if fields.has_all_to_all else f"{size}; only dispatch and combine are timed"


def unused(fields: Fields) -> Iterator[tuple[str, str]]:
    """Yield the fields that others override, or that the objective does not read."""
    work, limits = fields.workload, fields.limits
    if not work.is_synthetic:
        yield "workload.synthetic", "the recording is used instead"
    if work.trace is None:
        yield "workload.batch_tokens", "only a trace is divided into steps"
        yield "workload.pairs", "only a trace has pairs of experts to count"
    if limits.slots_per_gpu or limits.redundant_experts is not None:
        yield "limits.extra_slots", "`redundant_experts` or `slots_per_gpu` sets the slots"
    if fields.migration and fields.migration.price:
        yield "migration.relative_price", "`migration.price` is used instead"
    if fields.balances:
        for name in ("intra_node_cost", "inter_node_cost", "distance"):
            yield f"topology.{name}", f"`{fields.objective}` counts load, not traffic"
